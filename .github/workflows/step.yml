# Runs one step of .ci/run. The workflows CI and Nightly call this one.
name: Step

on:
  workflow_call:
    inputs:
      step: {type: string, required: true}

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 360 # for the soak steps; the tests of the other steps have their own timeouts
    env:
      STEP: ${{ inputs.step }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # all steps would share one cache, although they build different things
      - uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
        with:
          path: |
            ~/go/pkg/mod
            ~/.cache/go-build
            ~/.cache/golangci-lint
            ~/.cache/elliptics-registry
          key: ${{ inputs.step }}-${{ hashFiles('**/go.sum', 'tools/install.sh') }}
          restore-keys: ${{ inputs.step }}-
      # .ci/run installs the distribution's Docker, which conflicts with the runner's.
      - name: Remove the runner's Docker
        run: |
          dpkg-query -W -f '${Package}\n' 'docker-ce*' 'docker-*-plugin' 'containerd.io' 'moby-*' 2>/dev/null |
            xargs -r sudo apt-get purge -qy
      - name: Run the step
        run: |
          sudo env "PATH=$PATH" "GOPATH=$HOME/go" "XDG_CACHE_HOME=$HOME/.cache" \
            GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory "GIT_CONFIG_VALUE_0=$PWD" .ci/run "$STEP"
      - name: Let the runner save the caches
        run: mkdir -p ~/go ~/.cache && sudo chown -R "$USER" ~/go ~/.cache
