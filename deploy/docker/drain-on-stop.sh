#!/bin/sh
# The entry point of a broker: it runs Redis, and drains it on SIGTERM. That takes up to 75 s.
# A `pre_stop` hook is not enough: `docker stop` skips it, and so does a scale-in of Compose 5.

stop() {
    trap '' INT TERM
    # Redis may have just started, with messages in its AOF. Any reply will do.
    for _ in 1 2 3 4 5; do
        redis-cli ping >/dev/null 2>&1 && break
        sleep 1
    done
    # It does not wait for room: the AOF keeps the rest. The second run stops the senders.
    imq-announcer drain || imq-announcer drain --stopping --timeout 5
    kill "$redis"
    wait "$redis"
    exit $?
}

docker-entrypoint.sh "$@" &
redis=$!
trap stop INT TERM
wait "$redis"
