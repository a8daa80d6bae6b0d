#!/usr/bin/env bash
# Runs the crates' tests under AddressSanitizer, with leak detection:
#
#     scripts/asan.sh [CARGO_TEST_ARGS...]
#
# Linux only. Builds into its own folder, since it uses different flags.
set -euo pipefail
cd "$(dirname "$0")/.."

# Sanitizers are still unstable, hence RUSTC_BOOTSTRAP. `--target` keeps them out of build scripts
# and proc macros.
target=$(rustc -vV | sed -n 's/^host: //p')
RUSTC_BOOTSTRAP=1 RUSTFLAGS='-Zsanitizer=address' \
    cargo test --locked --target "$target" --target-dir target/asan \
    -p imqueue-common -p imqueue-membership -p imqueue-udp --lib --tests "$@"
