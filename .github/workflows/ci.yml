name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  step:
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step: [lint, web, tools, elliptics, deploy, test, clients, faults, chaos, long, race]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}
