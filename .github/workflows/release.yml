# Builds the files of a release for its tag, and keeps them with the run. It publishes nothing; see docs/reference/releases.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  files:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The binaries link to glibc, so they are built on the oldest supported Debian.
      image: rust:1.95-bookworm
      # Buildah mounts file systems.
      options: --privileged
    env:
      CONTAINER_ENGINE: buildah
      # These two let Buildah run inside a container.
      BUILDAH_ISOLATION: chroot
      STORAGE_DRIVER: vfs
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Trust the checkout, which another user owns
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install the packaging tools
        run: apt-get update && apt-get install -y --no-install-recommends buildah dpkg-dev python3
      - name: Check that the tag names the version
        run: |
          version=$(python3 -c 'import tomllib; print(tomllib.load(open("Cargo.toml", "rb"))["workspace"]["package"]["version"])')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2; exit 1; }
      - run: packaging/release
      - uses: actions/upload-artifact@v4
        with:
          name: quorate-${{ github.ref_name }}
          path: target/artifacts
          if-no-files-found: error
