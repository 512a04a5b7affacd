# Save as .github/workflows/config.yaml in a repository that keeps its keys in the config folder.
# Pull requests show a diff; pushes to main are rolled out, and fail if instances reject them.
# With 'kvstore policy set config/shop/ --require-rollout', a rollout outlives a canceled job.
# The runner must be able to reach the nodes. Use a read-only user for pull requests.
# For submodules or Git LFS, add git (and git-lfs) to the image, and set 'submodules: recursive' or
# 'lfs: true' for actions/checkout. Without them, diff and rollout reject the incomplete checkout.

name: config
on:
  pull_request:
    paths: [config/**]
  push:
    branches: [main]
    paths: [config/**]
permissions:
  contents: read

env:
  KVSTORE_ENDPOINTS: ${{ vars.KVSTORE_ENDPOINTS }}

jobs:
  diff:
    if: github.event_name == 'pull_request'
    runs-on: self-hosted
    container: {image: "kvstore:0.15.0", options: --user root}
    env:
      KVSTORE_USER: ${{ secrets.KVSTORE_READER }}
    steps:
      - uses: actions/checkout@v4
      # Exit code 1 means that there are differences; 2 means an error.
      - run: kvstore diff --keys-only config || [ $? -eq 1 ]

  rollout:
    if: github.event_name == 'push'
    runs-on: self-hosted
    container: {image: "kvstore:0.15.0", options: --user root}
    concurrency: config
    env:
      KVSTORE_USER: ${{ secrets.KVSTORE_WRITER }}
    steps:
      - uses: actions/checkout@v4
      # With git in the image, the message would default to the commit's subject.
      - env:
          COMMIT_MESSAGE: ${{ github.event.head_commit.message }}
        run: kvstore rollout --prune --keys-only -m "$(printenv COMMIT_MESSAGE | head -n 1 | head -c 200)" config
