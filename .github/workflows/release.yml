# A tag such as v0.6.0 makes the files of a release, tries and attests them, and attaches them to a draft. A person publishes that.
name: release
on:
  push:
    tags: ["v*"]
permissions: {}
jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-audit@0.22.1
      - run: git clone --depth 1 https://github.com/RustSec/advisory-db.git "$RUNNER_TEMP/advisory-db"
      - run: deploy/package/advisories.py "$RUNNER_TEMP/advisory-db"
  files:
    needs: advisories
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    permissions:
      contents: read
    # A program that is built on a newer system does not start on Debian 12.
    container:
      image: rust:1.100-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
      options: --privileged
      volumes:
        - /usr/bin/docker:/usr/bin/docker:ro
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: git config --global safe.directory "$PWD"
      - run: rustup target add aarch64-unknown-linux-gnu
      - run: deploy/package/release-tools.sh
      - run: deploy/package/release.sh --tag "$GITHUB_REF_NAME" target/files
      - run: deploy/tests/release.sh target/files
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: files
          path: target/files
          if-no-files-found: error
  # A job of its own, so that no build script of a library runs with the right to sign.
  attest:
    needs: files
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: files
          path: files
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-path: files/*
  draft:
    needs: attest
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: files
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "CHANGELOG.md says what to know before an upgrade." ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
