# Runs the checks of docs/testing/checks.md.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

env:
  CARGO_DENY_VERSION: 0.19.0
  ACTIONLINT_VERSION: 1.7.12

jobs:
  checks:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The checks install Debian's packages.
      image: rust:1.95-bookworm
      # The end-to-end tests create namespaces and mount file systems, and need an init process that reaps orphans.
      options: --privileged --init
    env:
      # A clone has no ../shared. Any other skipped check fails the job.
      ALLOWED_SKIPS: shared
      XDG_CACHE_HOME: /cache
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which another user owns
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: actions/cache@v4
        with:
          path: /tools
          key: tools-${{ env.CARGO_DENY_VERSION }}-${{ env.ACTIONLINT_VERSION }}
      - uses: actions/cache@v4
        with:
          path: |
            /cache/quorate/build
            /usr/local/cargo/registry/cache
            /usr/local/cargo/registry/index
          # Nothing prunes the build directory, so new dependencies start with an empty one.
          key: build-1.95-${{ hashFiles('Cargo.toml', 'Cargo.lock', 'guest/Cargo.toml', 'guest/Cargo.lock') }}
      - name: Install cargo-deny and actionlint
        run: |
          [ -x /tools/bin/cargo-deny ] || cargo install --locked --root /tools "cargo-deny@$CARGO_DENY_VERSION"
          [ -x /tools/bin/actionlint ] || GOBIN=/tools/bin go install "github.com/rhysd/actionlint/cmd/actionlint@v$ACTIONLINT_VERSION"
          echo /tools/bin >>"$GITHUB_PATH"
      - run: .ci/run

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Trust the checkout, which another user owns
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v4
        with:
          path: /tools
          key: cargo-deny-${{ env.CARGO_DENY_VERSION }}
      - name: Install cargo-deny
        run: |
          [ -x /tools/bin/cargo-deny ] || cargo install --locked --root /tools "cargo-deny@$CARGO_DENY_VERSION"
          echo /tools/bin >>"$GITHUB_PATH"
      - run: .ci/run advisories
