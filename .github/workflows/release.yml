# A tag such as v0.5.0 makes the files of a release, tries them, and attaches them to a draft. A person publishes that.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  files:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # A program that is built on a newer system does not start on Debian 12.
    container:
      image: rust:1.95-bookworm
      options: --privileged
      volumes:
        - /usr/bin/docker:/usr/bin/docker:ro
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global safe.directory "$PWD"
      - run: rustup target add aarch64-unknown-linux-gnu
      - run: deploy/package/release-tools.sh
      - run: deploy/package/release.sh --tag "$GITHUB_REF_NAME" target/files
      - run: deploy/tests/release.sh target/files
      - uses: actions/upload-artifact@v4
        with:
          name: files
          path: target/files
  draft:
    needs: files
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: files
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "CHANGELOG.md says what to know before an upgrade." ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
