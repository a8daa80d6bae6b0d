# Installs and runs the tools that the checks need. Sourced by .ci/run.

RUNTIMES=$PWD/.cache/runtimes/node_modules
PATH=$PWD/.cache/kubernetes-helm/bin:$PWD/.cache/cargo-deb/bin:$PATH:$PWD/.cache/prometheus/usr/bin:$PWD/.cache/nats-server/usr/sbin
PATH=$RUNTIMES/@oven/bun-linux-x64/bin:$RUNTIMES/@deno/linux-x64-glibc:$PATH

# Nothing is edited during a run, so incremental compilation would only cost time.
export CARGO_INCREMENTAL=0

install_test_tools() {
    apt_install binutils iproute2 openssl &&
        # Don't install Redis system-wide. The tests unpack it, as they would for a new contributor.
        node lib/testing/ensure-redis.js &&
        install_bun_and_deno
}

install_system_tools() {
    apt_install chromium dnsmasq-base nftables systemd xz-utils &&
        apt_unpack prometheus &&
        conda_install kubernetes-helm=4
}

# with_server SPEC COMMAND...: runs a command with one of the servers in scripts/other-servers.js as
# its redis-server. Fails if that server isn't installed.
with_server() {
    local folder=$PWD/.cache/${1/=/-}/bin
    "$folder/redis-server" --version && PATH=$folder:$PATH "${@:2}"
}

install_bun_and_deno() {
    npm install --no-audit --no-fund --prefix .cache/runtimes @oven/bun-linux-x64@1.5.0 @deno/linux-x64-glibc@2.9.11
}

# apt_install PACKAGE...: installs these Debian packages, unless they're all installed already.
apt_install() {
    dpkg --status "$@" &>/dev/null && return
    apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

# conda_install 'PACKAGE...': installs conda-forge packages into .cache/, in a directory named after
# the first one.
conda_install() {
    local prefix=$PWD/.cache/${1%%[= ]*}
    [[ -d $prefix/bin ]] || node -e "require('./lib/testing/conda.js').installFromConda('$1'.split(' '), '$prefix')"
}

# with_conda 'PACKAGE...' COMMAND...: runs a command with conda-forge packages on the PATH.
with_conda() {
    conda_install "$1" && PATH=$PWD/.cache/${1%%[= ]*}/bin:$PATH "${@:2}"
}

# apt_unpack PACKAGE: unpacks a Debian package into .cache/. Installing it would start a service.
apt_unpack() {
    type "$1" &>/dev/null && return
    mkdir -p ".cache/$1" && apt-get update -qq &&
        (cd ".cache/$1" && apt-get download -qq "$1" && dpkg --extract "$1"_*.deb .)
}

# A debug build of cargo-deb compiles several times faster.
install_cargo_deb() {
    CARGO_PROFILE_DEV_DEBUG=0 cargo install --quiet --debug --locked --no-default-features --root .cache/cargo-deb cargo-deb@3.8.0
}

# Type-checks the fuzzers. Nothing is linked, so a dummy path lets us skip compiling libFuzzer.
check_fuzzers() {
    CUSTOM_LIBFUZZER_PATH=/unused/libfuzzer.a RUSTFLAGS='--cfg fuzzing' \
        cargo check --locked --manifest-path fuzz/Cargo.toml --target-dir target/fuzz
}

# cross_check TARGET...: type-checks the addon for other systems. Nothing is linked, so we can skip
# ring's C code, which would need a cross compiler.
cross_check() {
    local ring=ring_core_$(cargo pkgid ring | sed 's/.*@//; s/\./_/g')_ target without_c=()
    for target in "$@"; do
        without_c+=(--config "target.$target.$ring.rustc-link-lib=[]")
    done
    rustup target add "$@" &&
        RUSTFLAGS='-D warnings' cargo check --locked -p imqueue-udp-cluster --target-dir target/cross "${@/#/--target=}" "${without_c[@]}"
}
