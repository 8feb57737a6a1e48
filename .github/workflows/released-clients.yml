# Runs the client tests of the previous release every night, with the current server and libraries.
name: released-clients

on:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      - run: scripts/previous-release --fetch
      - uses: actions/setup-node@v6
        with: { node-version: 26 }
      - run: make test-released-clients
