name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      # As root, the script installs etcd 3.4 and the other programs that tests need.
      - run: sudo env "PATH=$PATH" CI=true .ci/run

  compiled:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: make test-compiled OPTIMIZE=0
