# This workflow has not run on GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1-bookworm # Debian with root, Git and rustup
      options: --privileged --init # the tests create namespaces and run containers
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility checks build earlier releases
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run
        if: github.event_name != 'schedule'
      - run: .ci/release
        if: github.event_name == 'schedule'

  race:
    if: github.event_name != 'schedule' # .ci/release has the whole race run
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - run: make race QUICK=1

  # The tests have not yet run on either system. Remove continue-on-error once they have passed there.
  test:
    name: ${{ matrix.system }} (not yet run)
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        include:
          - { system: macOS arm64, runner: macos-15 }
          - { system: Linux arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    continue-on-error: true
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - run: make demo ONCE=1
      - run: make test

  # The Windows build has run only under Wine. Remove continue-on-error once this has passed.
  windows:
    name: Windows amd64 (not yet run)
    if: github.event_name != 'schedule'
    runs-on: windows-2025
    continue-on-error: true
    timeout-minutes: 90
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - run: go install ./cmd/perigee
      - run: perigee new shop --lang ts && perigee check shop
      - run: cd shop && perigee dev -- node --test
      - run: perigee dev --regions fra,wdc,syd --port 0 --tour --once examples/hello
      - run: choco install make --no-progress && make test-windows
