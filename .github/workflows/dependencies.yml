# Fails when a dependency has a security advisory, or a main dependency has a new release.
# docs/contributing/building.md says what to do then.
name: dependencies

on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: scripts/deny advisories

  releases:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
      - run: scripts/outdated
