#!/usr/bin/env bash
# Uses all functions of the addon under valgrind, and fails on any memory error, also on a leak. Needs a
# build. As root on Debian, it installs valgrind if it is missing.
#
#     scripts/valgrind.sh [path of a Node.js]
set -euo pipefail
cd "$(dirname "$0")/.."

if ! command -v valgrind >/dev/null; then
    apt-get update -qq && apt-get install -y -qq valgrind >/dev/null
fi

# --jitless: valgrind cannot follow code that V8 makes at run time. --fair-sched: otherwise the busiest
# thread keeps the others from running.
valgrind --error-exitcode=9 --smc-check=all-non-file --fair-sched=yes \
    --leak-check=full --show-leak-kinds=definite --errors-for-leak-kinds=definite \
    --suppressions=scripts/valgrind.supp \
    "${1:-node}" --jitless __test__/fixtures/valgrind-process.js
