# Builds everything that a release consists of. The artifact `release` has all files with their checksums;
# publishing it is up to the owner.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  # The Rust version that binaries are built with, so that they can be reproduced.
  RUSTUP_TOOLCHAIN: "1.95.0"

jobs:
  dependencies:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: make deny

  linux:
    runs-on: ubuntu-24.04
    # Images contain glibc from Debian's packages, which exist for both processors.
    container: debian:bookworm
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates curl git make python3-venv
      - uses: actions/checkout@v6
      - run: |
          git config --global --add safe.directory "$PWD"
          curl -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain "$RUSTUP_TOOLCHAIN"
          echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      # Also trains the profile for x86-64, which is in dist/ so that the release can be reproduced.
      - run: make dist
      - uses: actions/upload-artifact@v7
        with: { name: linux, path: dist, if-no-files-found: error }

  client:
    strategy:
      matrix:
        include:
          - { runner: macos-26, target: aarch64-apple-darwin, name: ranch-client-macos-aarch64 }
          - { runner: macos-26-intel, target: x86_64-apple-darwin, name: ranch-client-macos-x86_64 }
          - { runner: windows-2022, target: x86_64-pc-windows-msvc, name: ranch-client-windows-x86_64.exe }
    runs-on: ${{ matrix.runner }}
    env:
      CARGO_PROFILE_DIST_DEBUG: "false"
      CARGO_PROFILE_DIST_STRIP: symbols
    defaults:
      run: { shell: bash }
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target ${{ matrix.target }}
      - run: RANCH_COMMIT=$(scripts/commit) cargo build --profile dist --locked --package ranch --bin ranch --no-default-features --target ${{ matrix.target }}
      - run: |
          mkdir dist
          cp target/${{ matrix.target }}/dist/ranch${{ runner.os == 'Windows' && '.exe' || '' }} dist/${{ matrix.name }}
          dist/${{ matrix.name }} --version
      - uses: actions/upload-artifact@v7
        with: { name: "${{ matrix.name }}", path: dist, if-no-files-found: error }

  test:
    needs: linux
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with: { name: linux, path: dist }
      - run: make test-dist

  release:
    needs: [dependencies, linux, client, test]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v8
        with: { path: dist, merge-multiple: true }
      - run: cd dist && rm SHA256SUMS && sha256sum -- * > ../SHA256SUMS && mv ../SHA256SUMS .
      - uses: actions/upload-artifact@v7
        with: { name: release, path: dist, if-no-files-found: error }
