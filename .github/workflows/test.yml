name: test

on:
  push:
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # GitHub sets CI=true, with which a test fails instead of skipping.
  linux:
    name: ${{ matrix.group }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { group: lint, steps: setup lint doc }
          - { group: test, steps: setup test slow portable upgrade }
          - { group: simulator, steps: scenarios sweep experiments }
          - { group: package, steps: setup readme package kills xray }
          - { group: deny, steps: deny }
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      # Debian has packages of HashiCorp's Serf and Chromium. The tests create namespaces, and need orphans to be reaped.
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size=1g
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The step upgrade needs the last release.
      - uses: actions/setup-node@v7
        with:
          node-version-file: sim/package.json
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.group }}
      - run: .ci/run ${{ matrix.steps }}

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
      - uses: actions/checkout@v7
      - run: rustup update stable --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          cache-bin: false # The job installs serf itself.
      - run: cargo run --bin serf -- demo
      - run: cargo install --locked --path cli
      - run: cargo test --workspace --locked --no-fail-fast
        env:
          VILLEIN_TESTS: thorough
