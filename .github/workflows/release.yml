# A version tag runs both tiers of checks, builds a release, and publishes it if all of that passes.
# A manual run publishes nothing. See "Making a release" in packaging/README.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
  NPM_SCOPE: ${{ vars.NPM_SCOPE }}

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version, and that the changelog dates it
        if: github.event_name == 'push'
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -F "## ${GITHUB_REF_NAME#v} - " CHANGELOG.md

  checks:
    needs: version
    uses: ./.github/workflows/ci.yml

  build:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        # The container sets the oldest glibc that the Debian packages and libraries accept.
        include:
          - { os: ubuntu-24.04, container: "rust:1.100-bookworm", more: armv7 debian npm crates source }
          - { os: ubuntu-24.04-arm, container: "rust:1.100-bookworm", more: debian }
          - { os: macos-15 }
          - { os: macos-15-intel }
          - { os: windows-2025 }
    runs-on: ${{ matrix.os }}
    container: ${{ matrix.container }}
    timeout-minutes: 180
    steps:
      # The licence texts in the crates are symbolic links.
      - run: |
          git config --global core.symlinks true
          git config --global core.autocrlf false
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Install the tools on Linux
        if: runner.os == 'Linux'
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends musl-tools python3-venv
          cargo install --locked --debug cargo-deb@3.8.0
          python3 -m venv target/venv
          echo "$PWD/target/venv/bin" >>"$GITHUB_PATH"
      - name: Install the tools for 32-bit ARM
        if: contains(matrix.more, 'armv7')
        run: apt-get install --yes --no-install-recommends gcc-arm-linux-gnueabihf libc6-dev-armhf-cross qemu-user
      - uses: actions/setup-python@v7
        if: runner.os != 'Linux'
        with:
          python-version: "3.11"
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update && rustup default 1.100
        if: runner.os != 'Linux'
      - run: cargo install --locked --debug cargo-dist@0.34.0
      - run: pip install --constraint .ci/requirements.txt maturin uniffi-bindgen
      - run: packaging/build archive python node ${{ matrix.more }}
      - name: Load the libraries
        run: |
          pip install --no-index target/packages/*.whl
          python -c 'import id_discovery'
          node --eval 'require(process.argv[1])' ./crates/id-js/*.node
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.os }}
          path: target/packages
          if-no-files-found: error

  # One job for each destination, so that a failed upload can be repeated alone.
  publish:
    if: github.event_name == 'push'
    needs: [checks, build]
    strategy:
      fail-fast: false
      matrix:
        to: ${{ fromJSON(vars.PUBLISH_TO || '["github"]') }}
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      # For npm's trusted publishing.
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: target/packages
          merge-multiple: true
      # Trusted publishing needs npm 11.5.1.
      - uses: actions/setup-node@v7
        if: matrix.to == 'npm'
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
      - run: packaging/publish "$TO"
        env:
          TO: ${{ matrix.to }}
          TOKEN: ${{ secrets[format('{0}_TOKEN', matrix.to)] }}

  # The formula downloads the source from the GitHub release, and needs no other destination.
  tap:
    if: ${{ !cancelled() && vars.HOMEBREW_TAP != '' && needs.publish.result != 'skipped' }}
    needs: publish
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: ubuntu-24.04
          path: target/packages
      - run: gh release view "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
      - run: packaging/publish homebrew
        env:
          HOMEBREW_TAP: ${{ vars.HOMEBREW_TAP }}
          TOKEN: ${{ secrets.HOMEBREW_TOKEN }}
