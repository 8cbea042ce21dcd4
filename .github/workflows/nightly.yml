name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  step:
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step: [fuzz, clocks, cross, vulncheck, kubernetes, current-clients, soak-race, soak-models, soak-faults]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.26"
          check-latest: true
      - run: make test-short
