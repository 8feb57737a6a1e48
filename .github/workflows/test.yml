# Runs `make test-all` for each push. For a release tag, the release workflow calls it.
name: test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

env:
  # The oldest supported Rust. A new clippy must not fail an unrelated change.
  RUSTUP_TOOLCHAIN: "1.100.1"

jobs:
  test:
    # A pull request from one of this repository's branches was already tested when it was pushed.
    if: github.event_name != 'pull_request' || github.event.pull_request.head.repo.full_name != github.repository
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
      - run: scripts/previous-release --fetch
      - uses: actions/setup-node@v6
        with: { node-version: 26 }
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('scripts/rocksdb', 'scripts/check-processor.h', 'scripts/previous-release') }}
          # The action keeps only dependencies in this directory, whose path must be relative to the checkout.
          workspaces: . -> ../../../.cache/ranch/target
          # That cleanup also damages the tools beside `debug`, so they must not be restored.
          cache-targets: false
          cache-directories: |
            ~/.cache/ranch/previous
            ~/.cache/ranch/rocksdb
            ~/.cache/ranch/target/debug
      # Only root can mount the small disks and create the machines that some tests need.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
      # The cache action runs without root.
      - run: sudo chown -R "$(id -u)" ~/.cache/ranch ~/.cargo
