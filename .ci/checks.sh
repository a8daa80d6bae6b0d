# Runs checks in parallel lanes, and reports their results and times. Sourced by .ci/run.

export NO_COLOR=1
unset FORCE_COLOR
# Debug info slows down every build, and a panic names its line without it.
export CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0

results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
lane=main

# lanes NAME...: runs the functions lane_NAME in parallel, and waits for all of them. A lane whose
# name starts with "background" only gets the CPU time that the others leave.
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
        # A failed check does not fail its lane, so this only catches a lane that was killed.
        wait "${pids[$lane]}" || check false "the $lane lane did not finish"
    done
}

# check COMMAND...: passes if the command succeeds and skips no test. Each test counts as well.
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

    # The lock keeps the output of different lanes apart.
    {
        flock 9
        cat "$log"
        echo "##### $summary"
        echo "$summary" >>"$results/summary"
        echo "$passed $failed $((user + system))" >>"$results/counts"
        [[ $verdict == ok ]] || excerpt "$summary" "$log" >>"$results/failures"
    } 9>"$results/lock"
}

# count_tests WORD LOG: sums the numbers before this word in the summary lines of cargo and Jest.
count_tests() {
    grep -aE '^(test result|Tests):' "$2" | grep -oE "[0-9]+ $1" | awk '{ n += $1 } END { print n + 0 }'
}

# excerpt TITLE LOG: the parts of a log that explain a failure.
excerpt() {
    printf '\n##### %s\n' "$1"
    grep -aE -A 20 '^  ● |^---- .* stdout ----$' "$2" | head -n 200
    tail -n 30 "$2"
}

# Prints the failures and the times. Fails if any check did.
report() {
    [[ ! -f $results/failures ]] || cat "$results/failures"
    printf '\n##### all checks\n'
    cat "$results/summary"
    # Often only the end of a log is kept, so repeat the failed tests and what they received.
    [[ ! -f $results/failures ]] || grep -aE -A 14 '^  ● |^---- .* stdout ----$' "$results/failures" | grep -a . | head -n 60
    awk -v wall="$SECONDS" '
        { passed += $1; failed += $2; cpu += $3 }
        END {
            printf "total  %4d s wall %4d s CPU\n\n%d passed, %d failed\n", wall, cpu, passed, failed
            exit failed > 0
        }' "$results/counts"
}

# isolated COMMAND...: runs a command with its own network, processes and temporary folder, and
# kills it after 30 minutes. /run is private too, because the tests delete every named network
# namespace whose owner they cannot see.
isolated() {
    local folder status
    folder=$(mktemp -d)
    chmod 1777 "$folder"
    # The final `exit` keeps bash as process 1, where it reaps orphans.
    TMPDIR=$folder timeout --foreground --signal KILL 30m unshare --net --pid --kill-child --mount-proc \
        bash -c 'mount -t tmpfs none /run && ip link set lo up && "$@"; exit' bash "$@"
    status=$?
    rm -rf "$folder"
    return "$status"
}

# like_macos COMMAND...: the same, for tests that also have to pass on a Mac.
like_macos() {
    isolated bash scripts/like-macos.sh "$@"
}
