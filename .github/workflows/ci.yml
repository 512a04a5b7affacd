name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  # Starts the nightly searches on demand.
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    name: ${{ matrix.targets || 'tests' }}
    strategy:
      fail-fast: false
      matrix:
        # The arguments of .ci/run. Without any, it runs every test except the searches.
        targets: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request')
          && '[""]'
          || '["test-searches", "sim sim-mutants", "chaos client-chaos gateway-chaos", "fuzz etcdctl"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests need Debian's packages (Ubuntu's Chromium is a snap), root to install them, and Go.
    container:
      image: golang:1.26-bookworm
      # The tests create network and mount namespaces, leave orphans to be reaped, and use ::1.
      options: --privileged --init --shm-size=1g --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests run earlier versions.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # Git rejects a repository that belongs to another user, here the runner's.
      - name: Trust the checkout
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Run .ci/run
        shell: bash
        env:
          TARGETS: ${{ matrix.targets }}
        run: |
          read -ra targets <<<"$TARGETS"
          .ci/run "${targets[@]}"
