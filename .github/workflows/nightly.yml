name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  swarm:
    runs-on: ubuntu-latest
    container: rust:1.100-bookworm
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4]
    env:
      # The same for all parts, and for a job that is run again.
      NIGHTLY_START: ${{ github.run_number }}000000
      NIGHTLY_PARTS: worlds
      NIGHTLY_SHARE: ${{ matrix.part }}/4
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Resume an earlier attempt
        uses: actions/cache/restore@v5
        with:
          path: target/nightly/journals
          key: swarm-${{ github.run_id }}-${{ matrix.part }}-${{ github.run_attempt }}
          restore-keys: swarm-${{ github.run_id }}-${{ matrix.part }}-
      - run: .ci/nightly
        timeout-minutes: 180
      - name: Save the journal for the next attempt
        if: always()
        uses: actions/cache/save@v5
        with:
          path: target/nightly/journals
          key: swarm-${{ github.run_id }}-${{ matrix.part }}-${{ github.run_attempt }}
      - name: Keep the journal and the traces of failed seeds
        if: always()
        uses: actions/upload-artifact@v7
        with:
          name: swarm-${{ matrix.part }}
          path: target/nightly
          overwrite: true

  # Only the whole range is large enough for all checks of coverage.
  swarm-report:
    needs: swarm
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    container: rust:1.100-bookworm
    env:
      NIGHTLY_START: ${{ github.run_number }}000000
      NIGHTLY_PARTS: merged
      NIGHTLY_PROFILE: test
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/download-artifact@v8
        with:
          pattern: swarm-*
          merge-multiple: true
          path: target/nightly
      - run: .ci/nightly
      - if: always()
        run: cat target/nightly/merged.log

  rehearsal:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # The rehearsal makes namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v6
        with:
          # The rehearsal builds the previous release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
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
      - run: .ci/nightly
        env:
          NIGHTLY_START: ${{ github.run_number }}000000
          NIGHTLY_PARTS: rehearsal
      - name: Keep the page, the record and the logs
        if: always()
        uses: actions/upload-artifact@v7
        with:
          name: rehearsal
          path: |
            target/nightly/rehearsal.log
            target/nightly/rehearsal/*.*
            target/nightly/rehearsal/**/*log

  # Each of these can take hours, so they do not fit the time limit of the last job.
  bugs:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container: rust:1.100-bookworm
    strategy:
      fail-fast: false
      matrix:
        parts: [bugs deep, unasserted, tests mutants]
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/nightly
        env:
          NIGHTLY_PARTS: ${{ matrix.parts }}
      - name: Keep the report
        if: always()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.parts }}
          path: target/nightly

  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    # The deployment tests start containers of their own.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade test builds the previous release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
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
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - run: rustup component add clippy
      - run: rustup target add aarch64-unknown-linux-gnu
      - name: Restore the newest fuzz corpus
        uses: actions/cache/restore@v5
        with:
          path: fuzz/target/fuzz/corpus
          key: fuzz-corpus-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: fuzz-corpus-
      - run: .ci/nightly
        env:
          NIGHTLY_WITHOUT: worlds rehearsal bugs deep unasserted tests mutants
      - name: Save the fuzz corpus
        if: always()
        uses: actions/cache/save@v5
        with:
          path: fuzz/target/fuzz/corpus
          key: fuzz-corpus-${{ github.run_id }}-${{ github.run_attempt }}
      - name: Keep the failing fuzz inputs
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-artifacts
          path: fuzz/artifacts
          if-no-files-found: ignore
      - name: Keep the report and the traces of failed seeds
        if: always()
        uses: actions/upload-artifact@v7
        with:
          name: nightly
          path: target/nightly
