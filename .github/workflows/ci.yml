name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  # Starts the nightly tests on demand.
  workflow_dispatch:
  # release.yml runs the jobs of a push before it publishes a tag.
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    name: ${{ matrix.targets }}
    strategy:
      fail-fast: false
      matrix:
        # The arguments of .ci/run, one job each. The first list covers its default targets.
        targets: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request')
          && '["test", "types layers lint-ansible lint-ci lint-js release", "test-extended"]'
          || '["test-release", "test-searches", "sim sim-mutants", "chaos client-chaos gateway-chaos", "fuzz etcdctl"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian's packages (Ubuntu's Chromium is a snap), and root to install them.
    container:
      image: python:3.15-bookworm
      # The tests create network and mount namespaces, leave orphans to be reaped, and use ::1.
      options: --privileged --init --shm-size=1g --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests run earlier versions.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "25"
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # The aging test's clock library needs C23, which Debian 12's compiler lacks.
      - name: Install GCC
        run: |
          micromamba create -q -y -p "$RUNNER_TEMP/gcc" -c conda-forge gcc=16
          echo "$RUNNER_TEMP/gcc/bin" >>"$GITHUB_PATH"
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
      - name: Keep the test durations
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: durations-${{ strategy.job-index }}
          path: .make/durations
          include-hidden-files: true
          if-no-files-found: ignore

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Build the image
        run: docker build --tag kvstore:ci .
      - name: Start a node and an agent, and write through both
        run: |
          docker run --detach --name node kvstore:ci
          docker run --detach --name agent --network container:node kvstore:ci agent
          timeout 60 sh -c 'until docker exec node kvstore put greeting hello; do sleep 1; done'
          timeout 60 sh -c 'until docker inspect --format "{{.State.Health.Status}}" node | grep -x healthy; do sleep 1; done'
          docker exec agent python -c "import urllib.request as u; u.urlopen(u.Request('http://127.0.0.1:8500/v1/kv/a', b'b', method='PUT'))"
      - name: Run the Compose file with Docker and the official base image
        env:
          # Elsewhere, the tests start a private engine, which cannot reach a registry.
          DISPOSABLE_DOCKER: "1"
        run: make test-containers ARGS="-k 'test_compose.py and not podman'"
      - name: Show the logs
        if: failure()
        run: docker logs node; docker logs agent
