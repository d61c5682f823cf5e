name: stress

on:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

jobs:
  stress-names:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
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
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # Two checks build the last release.
      - run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy
      - run: .ci/stress ${{ matrix.name }}
