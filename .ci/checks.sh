# Runs checks, parts and lanes, and reports their results and times. Sourced by .ci/run.

export NO_COLOR=1
unset FORCE_COLOR
# Debug info slows down every build, and panics report their line number without it.
export CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0

results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
lane=setup
declare -A finished
# The tests start thousands of processes that all load the same modules.
export NODE_COMPILE_CACHE=$results/compile-cache

# part NAME: runs the part_NAME function, and reports right away whether its checks passed.
part() {
    local lane=$1 started=$SECONDS earlier verdict=ok

    earlier=$(grep -c ^FAILED "$results/summary")
    "part_$1"
    [[ $(grep -c ^FAILED "$results/summary") -eq $earlier ]] || verdict=FAILED
    printf '%-6s %4d s wall  .ci/run %s\n' "$verdict" $((SECONDS - started)) "$1" | tee -a "$results/parts" | sed 's/^/===== /'
}

# lanes NAME...: runs the lane_NAME functions in parallel and waits for them all. Lanes whose names
# start with "background" run at the lowest CPU priority.
lanes() {
    local lane
    local -A pids
    for lane in "$@"; do
        (
            # Background jobs ignore Ctrl+C unless they trap it.
            trap "exit 130" INT
            [[ $lane != background* ]] || renice -n 19 -p "$BASHPID" >/dev/null
            "lane_$lane"
        ) &
        pids[$lane]=$!
    done
    for lane in "$@"; do
        # A failed check doesn't fail its lane, so this only catches a lane that was killed.
        wait "${pids[$lane]}" || check false "the $lane lane did not finish"
    done
}

# check COMMAND...: passes if the command succeeds with no skipped tests. The totals count both the
# check itself and each of its tests.
check() {
    local log=$results/$lane.log verdict=ok TIMEFORMAT='%0R %0U %0S'
    local wall user system passed failed summary

    echo "##### $lane: started $*"
    { time "$@" </dev/null >"$log" 2>&1; } 2>"$log.time" || verdict=FAILED
    read -r wall user system < <(tail -n 1 "$log.time")
    passed=$(count_tests passed "$log")
    failed=$(count_tests '(failed|skipped|todo)' "$log")
    if [[ $verdict == ok && $failed -eq 0 ]]; then
        passed=$((passed + 1))
    else
        verdict=FAILED
        failed=$((failed + 1))
    fi
    printf -v summary '%-6s %4d s wall %4d s CPU  %s: %s' "$verdict" "$wall" $((user + system)) "$lane" "$*"

    # The lock keeps output from different lanes from interleaving.
    {
        flock 9
        cat "$log"
        echo "##### $summary"
        echo "$summary" >>"$results/summary"
        echo "$passed $failed $((user + system))" >>"$results/counts"
        [[ $verdict == ok ]] || excerpt "$summary" "$log" >>"$results/failures"
    } 9>"$results/lock"
}

# once COMMAND...: like `check`, for a setup step that an earlier part may have run already.
once() {
    [[ ${finished[$*]-} ]] || check "$@"
    finished[$*]=yes
}

# count_tests WORD LOG: sums the numbers that precede WORD in Cargo's and Jest's summary lines.
count_tests() {
    grep -aE '^(test result|Tests):' "$2" | grep -oE "[0-9]+ $1" | awk '{ n += $1 } END { print n + 0 }'
}

# excerpt TITLE LOG: prints the parts of a log that explain a failure.
excerpt() {
    printf '\n##### %s\n' "$1"
    grep -aE -A 20 '^  ● |^---- .* stdout ----$' "$2" | head -n 200
    tail -n 30 "$2"
}

# Prints the failures and timings. Fails if any check failed.
report() {
    [[ ! -f $results/failures ]] || cat "$results/failures"
    printf '\n##### all checks\n'
    cat "$results/summary" "$results/parts"
    # CI often keeps only the end of a log, so name every failure again here.
    if [[ -f $results/failures ]]; then
        grep -aE '^##### |^  ● |^---- .* stdout ----$|^ +(FAIL|Expected|Received|thrown)' "$results/failures" | awk '!seen[$0]++'
    fi
    awk -v wall="$SECONDS" '
        { passed += $1; failed += $2; cpu += $3 }
        END {
            printf "total  %4d s wall %4d s CPU\n\n%d passed, %d failed\n", wall, cpu, passed, failed
            exit failed > 0
        }' "$results/counts"
}

# isolated COMMAND...: runs a command with its own network, PID namespace and temporary directory,
# and kills it after 30 minutes. /run is private too, because the tests delete any named network
# namespace whose owner they can't see.
isolated() {
    local folder status
    folder=$(mktemp -d)
    chmod 1777 "$folder"
    # The final `exit` keeps bash running as PID 1, so it can reap orphans.
    TMPDIR=$folder timeout --foreground --signal KILL 30m unshare --net --pid --kill-child --mount-proc \
        bash -c 'mount -t tmpfs none /run && ip link set lo up && "$@"; exit' bash "$@"
    status=$?
    rm -rf "$folder"
    return "$status"
}

# like_macos COMMAND...: like `isolated`, for tests that must also pass on macOS.
like_macos() {
    isolated bash scripts/like-macos.sh "$@"
}
