# This workflow passes actionlint, but has not run on GitHub. docs/internals/releasing.md lists the steps of a release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
          cache: false
      - name: Check that the tag matches the version
        run: grep -Fx "const Version = \"${GITHUB_REF_NAME#v}\"" perigee.go
      - run: make release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" --notes "See CHANGELOG.md." dist/*
        env:
          GH_TOKEN: ${{ github.token }}
