#!/usr/bin/env bash
# Uses all functions of the addon under valgrind, and fails on any memory error, also on a leak. Needs a
# build, and valgrind.
#
#     scripts/valgrind.sh [path of a Node.js]
set -euo pipefail
cd "$(dirname "$0")/.."

# --jitless: valgrind cannot follow code that V8 makes at run time. --fair-sched: otherwise the busiest
# thread keeps the others from running.
valgrind --error-exitcode=9 --smc-check=all-non-file --fair-sched=yes \
    --leak-check=full --show-leak-kinds=definite --errors-for-leak-kinds=definite \
    --suppressions=scripts/valgrind.supp \
    "${1:-node}" --jitless __test__/fixtures/valgrind-process.js
