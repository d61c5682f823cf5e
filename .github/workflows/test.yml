name: test

on:
  push:
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

jobs:
  # GitHub sets CI=true, with which a test fails instead of skipping.
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      # Debian has packages of HashiCorp's Serf and Chromium. The tests create namespaces, and need orphans to be reaped.
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size=1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # .ci/api needs the last release.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          apt-get update -q
          apt-get install -y -q python3-venv
      - run: .ci/run

  readme:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      CI: "false" # Tests that need Linux or HashiCorp's Serf may skip.
    steps:
      - uses: actions/checkout@v5
      - run: rustup update stable --no-self-update
      - run: cargo run --bin serf -- demo
      - run: cargo install --locked --path cli
      - run: cargo test --workspace --locked --no-fail-fast

  stress-names:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "names=$(.ci/stress --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  # One job for each check, because together they would come close to the time limit of a job.
  stress:
    needs: stress-names
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.stress-names.outputs.names) }}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Two checks build the last release.
      - run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy
      - run: .ci/stress ${{ matrix.name }}
