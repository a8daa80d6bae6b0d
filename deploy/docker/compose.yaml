# A fleet with signed heartbeats, its dashboard, and the example service and client.
# See docs/brokers.md for usage.
name: imqueue

x-build: &build
  context: ../..
  dockerfile: deploy/docker/Dockerfile

# Your own services need these settings too, and must be on the brokers' network.
x-member: &member
  restart: unless-stopped
  secrets: [keys]
  environment:
    IMQ_FLEET_KEY_FILE: /run/secrets/keys
    REDIS_PASSWORD: ${REDIS_PASSWORD:?set it in .env}

services:
  broker:
    <<: *member
    build: {<<: *build, target: redis}
    scale: 2
    environment:
      IMQ_FLEET_KEY_FILE: /run/secrets/keys
      # The image also makes this the Redis password.
      IMQ_ANNOUNCER_PASSWORD: ${REDIS_PASSWORD}
    command: >-
      redis-server --maxmemory 640mb --maxmemory-policy noeviction
      --appendonly yes --aof-use-rdb-preamble no --save ""
      --notify-keyspace-events Ex --tcp-keepalive 15 --loadmodule /usr/local/lib/promoter.so
    # The image drains the broker on SIGTERM.
    stop_grace_period: 75s

  dashboard:
    <<: *member
    build: {<<: *build, target: cli}
    command: [serve, "--http=0.0.0.0:8080"]
    ports: ["127.0.0.1:${DASHBOARD_PORT:-8080}:8080"]

  service:
    <<: *member
    build: {<<: *build, target: example}
    command: [node, examples/service.js]

  client:
    <<: *member
    build: {<<: *build, target: example}
    command: [node, examples/client.js]

secrets:
  keys:
    environment: FLEET_KEY
