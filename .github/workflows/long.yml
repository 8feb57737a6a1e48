# Runs the long tests, the systemd test and the seeded bugs every night.
name: long

on:
  schedule:
    - cron: "7 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        target: [test-long, test-systemd, bugs]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      RANCH_SKIP_NO_TESTS: "1"
    steps:
      - uses: actions/checkout@v6
      - run: scripts/previous-release --fetch
      - uses: actions/setup-node@v6
        with: { node-version: 26 }
      - uses: mamba-org/setup-micromamba@v2
      # Only root can mount the small disks and create the machines that some tests need.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.target }}
