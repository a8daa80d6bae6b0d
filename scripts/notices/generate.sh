#!/usr/bin/env bash
# Regenerates THIRD-PARTY-NOTICES.txt, which ships with every binary. The first run compiles
# cargo-about into .cache/.
set -euo pipefail
cd "$(dirname "$0")/../.."

# A debug build compiles much faster, but the crates that match license texts need optimizing.
CARGO_PROFILE_DEV_DEBUG=0 cargo install --quiet --debug --locked --features cli \
    --config=profile.dev.package.{spdx,regex-automata,unicode-normalization}.opt-level=3 \
    --root .cache/cargo-about cargo-about@0.9.3
cargo fetch --locked
.cache/cargo-about/bin/cargo-about generate --workspace --frozen --fail \
    --config scripts/notices/about.toml --output-file THIRD-PARTY-NOTICES.txt scripts/notices/template.hbs
