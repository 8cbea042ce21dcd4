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
        step: [macos, fuzz, clocks, cross, arm64, compose, vulncheck, kubernetes, current-clients, single-sign-on, soak-race, soak-models, soak-faults]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}

  platform:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {runner: macos-15, target: test-all-short}
          - {runner: ubuntu-24.04-arm, target: test}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: "1.27"
          check-latest: true
      - run: make "$TARGET"
        env:
          TARGET: ${{ matrix.target }}

  # Users build from source, usually with the newest Go.
  newest-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: stable
          check-latest: true
      - run: make build test

  # CI has the scanners of conda-forge, which can be older than those that the Dockerfile ships.
  shipped-scanners:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: "1.27"
          check-latest: true
      - name: Take the scanners from their images
        run: |
          for path in /grype /usr/local/bin/trivy; do
            tool=$(basename "$path")
            docker build --target "$tool" -t "$tool" .
            sudo docker cp "$(docker create "$tool"):$path" /usr/local/bin/
          done
      - run: sudo env "PATH=$PATH" go test -tags e2e -run '^Test(ScanAndSearch|ScanSaysWhatItHasCovered|TrivyNeverPassesAnUnreadJAR|.*VEX.*)$' ./e2e

  # The only test that contacts public registries. It waits for over an hour, until their tokens have expired.
  upstreams:
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: "1.27"
          check-latest: true
      - run: go test ./internal/replication/mirror -run '^TestUpstreams$' -v -parallel 10 -timeout 90m -upstreams "$IMAGES"
        env:
          IMAGES: >-
            docker.io/library/alpine:3
            ghcr.io/stefanprodan/podinfo:latest
            quay.io/prometheus/busybox:latest
            registry.k8s.io/pause:3.10
            public.ecr.aws/docker/library/alpine:3
