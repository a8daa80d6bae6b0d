# Runs the tests with real Redis on core 3.4.2, which the README names as tested, and on the newest @imqueue/core
# and @imqueue/rpc. Also weekly, since a release of these can break this package without any change here.
name: Core 3

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '47 3 * * 1'
  workflow_dispatch:
  # A release waits for this workflow.
  workflow_call:

permissions:
  contents: read

jobs:
  redis:
    name: core ${{ matrix.core }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - { core: 3.4.2, rpc: 3.7.2 }
          - { core: latest, rpc: latest }
    env:
      IMQ_CORE_DIR: /tmp/other-core
      # The weekly run also prints the table of what core's own manager loses.
      IMQ_CONTROL: ${{ github.event_name == 'schedule' && 'always' || '' }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with:
          node-version: 24
      - uses: Swatinem/rust-cache@779680da715d629ac1d338a641029a2f4372abb5 # v2.8.2
      - run: npm ci
      - run: npm run build
      - run: npm install --prefix "$IMQ_CORE_DIR" @imqueue/core@${{ matrix.core }} @imqueue/rpc@${{ matrix.rpc }}
      - run: npm ls --prefix "$IMQ_CORE_DIR" @imqueue/core @imqueue/rpc
      - run: npm run test:redis
