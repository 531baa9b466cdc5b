# Builds and tests the files of a release. docs/internals/releasing.md has the steps before and after it.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # Debian 12 decides the oldest glibc that the programs need. The clean roots need mounts.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - run: make release
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
          # The checkout belongs to another user than root, and the programs report its commit.
          GIT_CONFIG_COUNT: 1
          GIT_CONFIG_KEY_0: safe.directory
          GIT_CONFIG_VALUE_0: "*"
      - uses: actions/upload-artifact@v6
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  draft:
    if: github.ref_type == 'tag'
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          name: packages
          path: target/packages
      - run: make release-draft
        env:
          GH_TOKEN: ${{ github.token }}

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: make image
      - uses: actions/upload-artifact@v6
        with:
          name: image
          path: target/packages
          if-no-files-found: error
