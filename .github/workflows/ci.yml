# Both tiers need root, for packages, network namespaces and mounts.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  quick:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      # Tests build earlier releases from the history.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/rust
        with:
          cache: quick
      - run: .github/as-root .ci/run

  # Fills the cache with the dependencies of all parts, and lists the parts.
  build:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/rust
        with:
          cache: long
      - run: .github/as-root .ci/long build
      - id: list
        run: echo "parts=$(.ci/long --list | grep -vx build | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  long:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.build.outputs.parts) }}
    env:
      CHORDITE_SHARED_RUNNER: 1
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/rust
        with:
          cache: long
      # The long tier fetches Valkey, etcd and cargo-deny from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      - run: .github/as-root .ci/long ${{ matrix.part }}
