# Runs the README's demo and tests on each system.
name: test

on:
  push:
  pull_request:

permissions:
  contents: read

jobs:
  readme:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      # With CI=true, a test fails if HashiCorp's Serf or root is missing. Here it is skipped.
      CI: "false"
    steps:
      - uses: actions/checkout@v4
      - run: rustup update stable
      - run: cargo run --release -p villein-cli -- demo
      - run: cargo test --workspace --locked
