# Runs the model and the simulation every night, with seeds that no earlier run has used.
# A failure prints its seed and how to repeat it.
name: model

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  store:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
      - run: make model SEED=$((GITHUB_RUN_NUMBER * 1000000)) SEEDS=10000
      - run: make model SEED=$((GITHUB_RUN_NUMBER * 1000000)) SEEDS=5000 ARGS=--access

  simulation:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
      - run: make sim ARGS="--seed $((GITHUB_RUN_NUMBER * 1000000)) --seeds 10000 --seconds 10800"
