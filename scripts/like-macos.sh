#!/usr/bin/env bash
# Runs a command on Linux with two traits of macOS that tests tend to overlook:
#
#     bash scripts/like-macos.sh npx jest addon
#
# - The loopback interface has only 127.0.0.1 and ::1. On Linux, it has all of 127.0.0.0/8.
# - The temporary directory's path contains a symbolic link.
#
# The command runs in its own network namespace, so it can't download anything. Requires root.
set -euo pipefail

if [[ $# -eq 0 ]]; then
    echo 'usage: bash scripts/like-macos.sh COMMAND [ARGUMENT...]' >&2
    exit 2
fi

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/real"
ln -s real "$folder/link"

TMPDIR=$folder/link unshare --net bash -ec '
    ip link set lo up
    ip address delete 127.0.0.1/8 dev lo
    ip address add 127.0.0.1/32 dev lo
    exec "$@"' bash "$@"
