# Attaches the static binaries and the Debian package to a draft of the tag's release. This workflow has never run.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      # The package needs at least the libc that it was built with.
      image: rust:1.100-bookworm
      options: --init
    env:
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag names this version
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the cross compilers and emulators
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -q
          apt-get install -y -q python3-venv qemu-user-static
          python3 -m venv /opt/zig
          /opt/zig/bin/pip install ziglang cargo-zigbuild
          echo /opt/zig/bin >>"$GITHUB_PATH"
          rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-musl armv7-unknown-linux-musleabihf
      - run: packaging/deb
      - run: packaging/static
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist/

  attach:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - run: |
          sha256sum villein_* >SHA256SUMS
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md."
          gh release upload "$GITHUB_REF_NAME" villein_* SHA256SUMS
