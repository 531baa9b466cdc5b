name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Some tests mount file systems and create network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size=2g
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/janus/*
            !~/.cache/janus/ci
          key: test-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', '*/setup/*') }}
          restore-keys: test-
      - run: make ci
