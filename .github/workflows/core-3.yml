# Runs the Redis tests against core 3.13.0 and against the latest @imqueue/core, rpc and job.
# It also runs weekly, because an upstream release can break this package without any change here.
name: Core 3

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '47 3 * * 1'
  workflow_dispatch:
  # Release rehearsals call this workflow.
  workflow_call:

permissions:
  contents: read

jobs:
  redis:
    name: core ${{ matrix.core }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # A new upstream version shouldn't block a pull request. It must block a release, though, since
    # it's what users will install.
    continue-on-error: ${{ matrix.core == 'latest' && github.event_name == 'pull_request' }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { core: 3.13.0, rpc: 3.14.3, job: 3.3.10 }
          - { core: latest, rpc: latest, job: latest }
    env:
      IMQ_CORE_DIR: /tmp/other-core
      # The weekly run also prints a table of the messages that core's own manager loses.
      IMQ_CONTROL: ${{ github.event_name == 'schedule' && 'always' || '' }}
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
      - run: npm install --prefix "$IMQ_CORE_DIR" @imqueue/core@${{ matrix.core }} @imqueue/rpc@${{ matrix.rpc }} @imqueue/job@${{ matrix.job }}
      - run: npm ls --prefix "$IMQ_CORE_DIR" @imqueue/core @imqueue/rpc @imqueue/job
      - run: npm run test:redis
        # A hang should fail this step, because a job timeout would cancel the job instead.
        timeout-minutes: 30
      - run: npx jest packaging/install
