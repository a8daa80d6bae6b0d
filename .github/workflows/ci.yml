name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The release and weekly workflows call this one.
  workflow_call:
    inputs:
      release:
        description: Whether to run `.ci/run release` too
        type: boolean

permissions:
  contents: read

env:
  CARGO_TERM_COLOR: always

jobs:
  # Runs each part of the gate on a fresh Debian system. The script installs what it needs.
  gate:
    name: .ci/run ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        part: [lint, test, delivery, system, quiet, release]
        exclude:
          - part: ${{ inputs.release && 'none' || 'release' }}
    container:
      image: rust:1.100.1-bookworm
      # Tests create network namespaces.
      options: --privileged
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      # For other versions of Redis, and for Valkey.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with:
          key: ${{ matrix.part }}
      - run: bash .ci/run "$PART"
        env:
          PART: ${{ matrix.part }}

  kubernetes:
    name: Helm chart on kind
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - uses: azure/setup-helm@9bc31f4ebc9c6b171d7bfbaa5d006ae7abdb4310 # v5.0.1
      - uses: helm/kind-action@ef37e7f390d99f746eb8b610417061a60e82a6cc # v1.14.0
        with:
          cluster_name: test
      - name: Build and load the images
        run: |
          for name in imq-announcer imqueue-cli imqueue-example; do
            image=test/$name:$(jq -r .version package.json)
            docker build -f deploy/docker/Dockerfile --target "${name#*-}" -t "$image" .
            kind load docker-image --name test "$image"
          done
      - name: Install Helm 3 beside Helm 4
        run: |
          curl -fsSL https://get.helm.sh/helm-v3.19.0-linux-amd64.tar.gz | tar -xz -C "$RUNNER_TEMP"
          sudo install "$RUNNER_TEMP/linux-amd64/helm" /usr/local/bin/helm3
      - name: Install the Metrics Server
        # kind's kubelet uses a self-signed certificate.
        run: |
          kubectl apply -f https://github.com/kubernetes-sigs/metrics-server/releases/download/v0.8.0/components.yaml
          kubectl -n kube-system patch deployment metrics-server --type=json \
            -p '[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--kubelet-insecure-tls"}]'
          kubectl wait apiservice v1beta1.metrics.k8s.io --for=condition=Available --timeout=3m
      - run: npm ci
      # The autoscaling spec runs alone, because its calls time out on a saturated machine.
      - run: |
          npx jest --verbose release/kubernetes --testPathIgnorePatterns autoscaling
          npx jest --verbose release/kubernetes/autoscaling
        env:
          KUBE_CONTEXT: kind-test
          IMAGE_REGISTRY: test

  docker:
    name: Compose ${{ matrix.compose }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        compose: [v2.40.1, v5.5.1]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - name: Install Compose
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release download ${{ matrix.compose }} --repo docker/compose --pattern docker-compose-linux-x86_64
          install -D docker-compose-linux-x86_64 ~/.docker/cli-plugins/docker-compose
      - run: npm ci
      - run: npx jest --verbose release/docker

  linux:
    name: Linux on Arm
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
      - run: npm ci
      - run: npm test
      - if: ${{ !cancelled() }}
        run: npm run test:redis -- slow.spec
      - if: ${{ !cancelled() }}
        run: sudo env "PATH=$PATH" npx jest network/mixed

  advisories:
    name: npm and RustSec advisories
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      # This only needs the lockfile. Development dependencies never reach our users.
      - run: npm audit --omit=dev
      - run: rustup toolchain install --no-self-update
      # Avoids the cargo-deny action, which reportedly fails in projects with a rust-toolchain.toml.
      - run: cargo install --locked cargo-deny@^0.19
      - run: cargo deny --workspace --locked check advisories

  musl:
    name: Alpine
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: node:26.15.1-alpine
    env:
      # A Node.js addon must not link libc statically.
      RUSTFLAGS: -C target-feature=-crt-static
    steps:
      - run: apk add --no-cache bash build-base git rustup
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - run: rustup-init -y --profile minimal --default-toolchain none
      - run: echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      - run: rustup toolchain install --no-self-update
      - run: npm ci
      - run: npm run build
      - run: npx jest unit/lib addon/announcer package/binding package/entrypoints

  macos:
    name: macOS
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - run: brew install redis
      - run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
      - run: npm ci
      - run: npm test
      - if: ${{ !cancelled() }}
        run: npm run test:redis -- slow.spec

  windows:
    name: Windows
    runs-on: windows-2025
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
      - run: npm ci
      - run: npm run build
      - run: npx jest unit/lib addon/announcer package/binding package/entrypoints
