name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-latest
    name: ${{ matrix.groups }}
    strategy:
      fail-fast: false
      matrix:
        groups: [repository workspace, deployment, applications]
    timeout-minutes: 60
    # The checks install Debian packages and create network namespaces, so they run as root in a privileged container.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v6
        with:
          # The gate of instruction counts may have to build the commit of its baseline.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v6
        with:
          go-version-file: sdk/go/go.mod
          cache: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: actions/cache@v5
        with:
          path: |
            /usr/local/cargo/registry
            target
          key: ${{ matrix.groups }}-rust-1.100-${{ hashFiles('**/Cargo.lock', 'Cargo.toml', '.cargo/*.toml') }}
      - run: .ci/run ${{ matrix.groups }}
