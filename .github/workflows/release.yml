# Builds and tests all release files, and publishes them if it runs for a tag. A manual run on a branch is a
# rehearsal: it leaves the files in the artifact `release`. See docs/contributing/releases.md.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  # The Rust version that binaries are built with, so that they can be reproduced.
  RUSTUP_TOOLCHAIN: "1.100.1"

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - if: github.ref_type == 'tag'
        run: scripts/release/version check --tag "$GITHUB_REF_NAME"

  test-source:
    needs: version
    uses: ./.github/workflows/test.yml

  dependencies:
    needs: version
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: make deny

  linux:
    needs: version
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
    needs: version
    strategy:
      matrix:
        include:
          - { runner: macos-26, target: aarch64-apple-darwin, name: ranch-client-macos-aarch64 }
          - { runner: macos-26-intel, target: x86_64-apple-darwin, name: ranch-client-macos-x86_64 }
          - runner: windows-2022
            target: x86_64-pc-windows-msvc
            name: ranch-client-windows-x86_64.exe
            # A new Windows lacks the runtime library of Visual C++.
            rustflags: -C target-feature=+crt-static
    runs-on: ${{ matrix.runner }}
    env:
      RUSTFLAGS: ${{ matrix.rustflags }}
    defaults:
      run: { shell: bash }
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target ${{ matrix.target }}
      - uses: actions/setup-python@v6
        with: { python-version: "3.13" }
      - run: pip install -r scripts/ports/requirements.txt
      - run: python scripts/release/licences --client
      - run: RANCH_COMMIT=$(scripts/commit) maturin build --profile dist --target ${{ matrix.target }} --out dist
      - run: |
          python -m zipfile --extract dist/*.whl unpacked
          install unpacked/*/scripts/ranch* dist/${{ matrix.name }}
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
      # Artifacts lose their file modes.
      - run: chmod +x dist/ranch-linux-*
      - run: make test-dist

  # The tests of `make test-windows` on real machines. The server runs in a virtual machine, whose ports
  # appear on loopback. GitHub's Macs with Apple silicon cannot run one.
  test-client:
    needs: [linux, client]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: windows-2025, name: ranch-client-windows-x86_64.exe, linux: wsl --exec }
          - { runner: macos-26-intel, name: ranch-client-macos-x86_64, linux: lima }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 40
    env:
      # Git Bash would rewrite the paths that are meant for Linux.
      MSYS_NO_PATHCONV: "1"
    defaults:
      run: { shell: bash }
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with: { name: linux, path: server }
      - uses: actions/download-artifact@v8
        with: { name: "${{ matrix.name }}", path: dist }
      - uses: actions/setup-python@v6
        with: { python-version: "3.13" }
      - run: pip install -r scripts/ports/requirements.txt
      - if: runner.os == 'Windows'
        run: wsl --install Ubuntu-24.04 --web-download --no-launch
      - if: runner.os == 'macOS'
        run: brew install lima && limactl start --tty=false --containerd=none
      - run: |
          on_linux() { ${{ matrix.linux }} sh -c "cd /var/tmp && $1"; }
          on_linux 'cat > ranch && chmod +x ranch' < server/ranch-linux-x86_64
          on_linux './ranch up --nodes 1' &
          curl -fsS --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:1337/health/ready
          RANCH_ADMIN_KEY=$(on_linux 'cat data/admin.key') \
            python tests/portable/run.py --url http://127.0.0.1:1337 --wheel dist/*.whl --real-services

  release:
    needs: [test-source, dependencies, linux, client, test, test-client]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with: { name: linux, path: dist }
      - uses: actions/download-artifact@v8
        with: { pattern: "ranch-client-*", path: dist, merge-multiple: true }
      - run: scripts/release/finish dist
      - uses: actions/upload-artifact@v7
        with: { name: release, path: dist, if-no-files-found: error }

  # Only this job may write to the repository, so no build tool or dependency sees such a token.
  publish:
    if: github.ref_type == 'tag'
    needs: release
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with: { name: release, path: dist }
      - run: scripts/release/publish dist
        env:
          GH_TOKEN: ${{ github.token }}

  # Installs the published release as a user would. The script cannot download from a private repository.
  install:
    if: ${{ !github.event.repository.private }}
    needs: publish
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-26, macos-26-intel, windows-2025]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    steps:
      - shell: bash
        run: |
          curl -fsSL "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME/install.sh" | sh
          ~/.local/bin/ranch --version | grep -F "ranch ${GITHUB_REF_NAME#v}+"
