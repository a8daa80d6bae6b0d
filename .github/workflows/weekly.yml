# Looks for rare bugs with tests that are too slow to run on every change.
name: Weekly

on:
  schedule:
    - cron: '17 3 * * 1'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/ci.yml
    with:
      release: true

  faults:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100.1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - run: npm ci
      - run: npm run build
      - run: bash scripts/asan.sh
      - run: bash scripts/fuzz.sh 1800
      - run: SOAK_SECONDS=1800 SOAK_SEED="$GITHUB_RUN_NUMBER" npx jest stress/soak

  simulation:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      # Try 50,000 new seeds each week.
      - run: npm run test:simulation -- "$((50000 * GITHUB_RUN_NUMBER))-$((50000 * GITHUB_RUN_NUMBER + 49999))"
      - run: npm run test:simulation -- "$((10000 * GITHUB_RUN_NUMBER))-$((10000 * GITHUB_RUN_NUMBER + 9999))" --overlap

  chaos:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        core: [oldest, newest]
    container:
      image: rust:1.100.1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - run: apt-get update && apt-get install --yes iproute2 nftables
      - run: npm ci
      - run: npm run build && npm run build:broker
      - if: matrix.core == 'newest'
        run: |
          npm install --prefix "$RUNNER_TEMP/core" @imqueue/core@latest @imqueue/rpc@latest
          echo "IMQ_CORE_DIR=$RUNNER_TEMP/core" >>"$GITHUB_ENV"
      # Try 60 new seeds each week.
      - run: node __test__/system/chaos random --seconds 120 --seeds "$((60 * GITHUB_RUN_NUMBER))-$((60 * GITHUB_RUN_NUMBER + 59))"
