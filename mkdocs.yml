# `make docs` copies the pages and the files they link to into .make/pages, and builds the site from there.
site_name: kvstore
docs_dir: .make/pages
site_dir: site
use_directory_urls: false
theme:
  name: material
  font: false
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: custom, accent: custom}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: custom, accent: custom}
  features: [content.code.copy, navigation.sections, navigation.tabs]
extra_css: [docs/site.css]
extra_javascript: [docs/site.js]
hooks: [release/search_ranking.py]
markdown_extensions:
  - pymdownx.superfences
  - toc: {permalink: true}
validation:
  links: {anchors: warn}
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            # Also hide the aliases of renamed classes.
            filters: ["!^_"]
            inherited_members: true
            merge_init_into_class: true
            show_bases: false
            show_root_heading: true
            show_source: false
nav:
  - User manual:
      - Home: README.md
      - Contents: docs/README.md
      - Tutorial: docs/guides/tutorial.md
      - docs/how-do-i.md
      - Services:
          - docs/concepts/layout.md
          - docs/guides/gitops.md
          - docs/guides/secrets.md
          - docs/guides/recipes.md
          - docs/guides/existing-folder.md
          - docs/guides/containers.md
          - docs/guides/languages.md
          - docs/guides/service-discovery.md
          - docs/guides/proxies.md
          - docs/guides/rollouts.md
          - docs/guides/promotion.md
          - docs/guides/teams.md
          - docs/guides/console.md
      - Gateway:
          - Overview: docs/gateway/README.md
          - docs/gateway/routes.md
          - docs/gateway/authentication.md
          - docs/gateway/edge.md
          - docs/gateway/operations.md
      - Operations:
          - docs/operations/installation.md
          - docs/operations/machines.md
          - docs/operations/deployment.md
          - docs/operations/ansible.md
          - docs/operations/compose.md
          - docs/operations/load-balancer.md
          - Helm chart: deploy/helm/README.md
          - docs/operations/users.md
          - docs/operations/issuers.md
          - docs/operations/tls.md
          - docs/operations/encryption.md
          - docs/operations/health.md
          - docs/operations/logs.md
          - docs/operations/space.md
          - docs/operations/membership.md
          - docs/operations/backups.md
          - docs/operations/leaked-secrets.md
          - docs/operations/recovery.md
          - Runbooks:
              - Overview: docs/runbooks/README.md
              - docs/runbooks/members.md
              - docs/runbooks/slow.md
              - docs/runbooks/requests.md
              - docs/runbooks/space.md
              - docs/runbooks/damage.md
              - docs/runbooks/backups.md
              - docs/runbooks/certificates.md
              - docs/runbooks/issuers.md
              - docs/runbooks/tokens.md
              - docs/runbooks/rollouts.md
              - docs/runbooks/services.md
              - docs/runbooks/gateway.md
      - Upgrading:
          - docs/operations/upgrades.md
          - docs/reference/versions.md
          - Changelog: CHANGELOG.md
      - Migration:
          - docs/guides/migrating.md
          - docs/guides/consul.md
          - docs/guides/kubernetes.md
      - Concepts:
          - Guarantees: docs/concepts/guarantees.md
          - Security model: docs/concepts/security.md
          - Locks: docs/concepts/locks.md
          - Differences: docs/concepts/differences.md
          - Glossary: docs/concepts/glossary.md
          - Benchmarks: bench/RESULTS.md
      - Reference:
          - CLI: docs/reference/cli.md
          - docs/reference/changes.md
          - docs/reference/warnings.md
          - Configuration: docs/reference/configuration.md
          - Limits: docs/reference/limits.md
          - REST API: docs/reference/rest.md
          - docs/reference/errors.md
          - Agent: docs/reference/agent.md
          - etcd API: docs/reference/api.md
          - Metrics: docs/reference/metrics.md
          - docs/reference/members.md
          - docs/reference/restarts.md
          - docs/reference/authentication.md
          - docs/reference/documents.md
          - docs/reference/definitions.md
          - docs/reference/ways.md
          - docs/reference/programs.md
          - docs/reference/files.md
          - docs/reference/policies.md
          - docs/reference/rollouts.md
          - docs/reference/discovery.md
          - docs/reference/gateway.md
      - Python:
          - docs/guides/python-client.md
          - docs/guides/settings.md
          - docs/reference/python-client.md
          - Python API: docs/reference/python-api.md
      - Security policy: SECURITY.md
  - For contributors:
      - Contributing: CONTRIBUTING.md
      - Architecture: ARCHITECTURE.md
      - Formats: docs/internals/formats.md
      - Buffers: docs/internals/buffers.md
      - Raft: docs/internals/raft.md
      - Invariants: docs/internals/invariants.md
      - Testing: docs/internals/testing.md
      - Dependencies: docs/internals/dependencies.md
      - Decisions:
          - Overview: docs/internals/decisions/README.md
          - docs/internals/decisions/0001-commands-are-applied-once.md
          - docs/internals/decisions/0002-large-commands-in-slices.md
          - docs/internals/decisions/0003-one-connection-per-peer.md
          - docs/internals/decisions/0004-own-protobuf-codec.md
          - docs/internals/decisions/0005-one-process-per-node.md
          - docs/internals/decisions/0006-only-votes-and-acknowledgments-wait-for-disk.md
          - docs/internals/decisions/0007-event-loop-submits-log-writes.md
          - docs/internals/decisions/0008-spans-built-after-the-request.md
          - docs/internals/decisions/0009-write-batching-rules.md
          - docs/internals/decisions/0010-long-lists-minimize-memory-stalls.md
          - docs/internals/decisions/0011-own-http2.md
          - docs/internals/decisions/0012-own-client-transport.md
          - docs/internals/decisions/0013-fair-scheduling-limits-work-in-flight.md
          - docs/internals/decisions/0014-rest-bodies-are-reused-for-equal-lists.md
          - docs/internals/decisions/0015-encryption-is-below-the-checksums.md
          - docs/internals/decisions/0016-one-time-benchmarks-are-retired.md
          - docs/internals/decisions/0017-old-formats-rise-through-the-log.md
          - docs/internals/decisions/0018-types-belong-to-key-versions.md
          - docs/internals/decisions/0019-rollouts-commit-on-evidence.md
          - docs/internals/decisions/0020-members-combine-health-but-never-probe.md
          - docs/internals/decisions/0021-correct-passwords-are-remembered-briefly.md
          - docs/internals/decisions/0022-overload-holds-back-new-clients.md
          - docs/internals/decisions/0023-cycles-are-tested-and-collected-hourly.md
          - docs/internals/decisions/0024-a-write-checks-the-resulting-document.md
          - docs/internals/decisions/0025-the-agent-relays-documents.md
          - docs/internals/decisions/0026-clients-follow-the-cluster.md
          - docs/internals/decisions/0027-certificates-last-as-long-as-their-ca.md
          - docs/internals/decisions/0028-routine-reports-yield-to-deliveries.md
          - docs/internals/decisions/0029-a-team-is-a-name-prefix.md
          - docs/internals/decisions/0030-changes-carry-conflict-ranges.md
          - docs/internals/decisions/0031-long-running-processes-pin-their-modules.md
