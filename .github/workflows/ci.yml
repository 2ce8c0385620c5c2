# Runs the parts of `.ci/run` in parallel. The scripts install everything but Rust, Go and micromamba.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        part: [short, checks, rest]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # The tests install etcd 3.4 and Chromium from the packages of Debian 12.
      image: rust:1.95-bookworm
      # The tests create namespaces, and check that killed processes are gone.
      options: --privileged --init
    env:
      # The checkout belongs to another user than the container's.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          # Some tests read the files of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - if: matrix.part != 'short'
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - if: matrix.part != 'short'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.part }}
