# Runs .ci/run for each push to main and each pull request, and .ci/run --all weekly or by hand.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

# A new commit cancels the run of the previous one. Full runs are in groups of their own.
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 30 || 120 }}
    # .ci/run installs Debian 12's packages as root, among them Chromium and PostgreSQL.
    container:
      image: python:3.14-bookworm
      # Tests create network namespaces and mount small disks, which needs --privileged. They also
      # kill servers and wait for the children to disappear, which needs an init that reaps them.
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The tests of upgrades run earlier releases.
          persist-credentials: false
      - name: Let root read the repository, which the runner's user owns
        run: git config --global --add safe.directory '*'
      - uses: actions/setup-go@v6
        with:
          go-version-file: client/examples/go/go.mod
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: .ci/run --all
