# Prometheus alerts for `kvstore gateway`. docs/reference/gateway.md lists their metrics.
# `promtool test rules deploy/gateway-alerts-test.yaml` shows when each of them fires.
# The scrape job's name must contain `kvstore` and then `gateway`, as in `kvstore-gateway-staging`.
# Aggregations use `without`, so that labels such as `namespace` keep the gateways of different clusters apart.
# kvstore-alerts.yaml explains the `unless` for the last two minutes.
groups:
- name: kvstore-gateway
  rules:
  - alert: KvstoreGatewayDown
    expr: up{job=~".*kvstore.*gateway.*"} == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Prometheus cannot scrape the gateway at {{ $labels.instance }}.
      description: >-
        Check that the process is running, and read the end of its log. Clients that use only this
        gateway cannot reach any service; move them to another one.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewaydown

  - alert: KvstoreGatewayWithoutStore
    expr: kvstore_gateway_store_connected == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The gateway at {{ $labels.instance }} has lost contact with the store.
      description: >-
        It keeps serving the services and routes that it knows, but receives no updates. Run
        `kvstore endpoint health --cluster`. If the store is healthy, check the gateway's
        --endpoints, user and certificates; its log has the error.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewaywithoutstore

  # A restart without a saved copy resets the age, although the gateway then has no state at all.
  - alert: KvstoreGatewayOutdated
    expr: |
      kvstore_gateway_revision_age_seconds > 900
        or (max_over_time(kvstore_gateway_revision_age_seconds[1d]) > 900 and kvstore_gateway_revision == 0)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: >-
        The gateway at {{ $labels.instance }} is routing with state that is
        {{ $value | humanizeDuration }} old.
      description: >-
        New instances get no requests, and revoked access is still granted. Restore the store or the
        gateway's connection to it. Until then, do not restart the gateway unless it runs with
        --data-dir.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayoutdated

  - alert: KvstoreGatewayInvalidDocument
    expr: max without (instance, pod) (kvstore_gateway_invalid_documents) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: >-
        Invalid documents under gateway/{{ $labels.kind }}/: {{ $value }}
        (version in effect: {{ $labels.in_effect }}).
      description: >-
        The stored change is not in effect, even if it revokes access. Without a valid version, the
        affected requests are rejected. `kvstore gateway status` shows each document and its error.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayinvaliddocument

  - alert: KvstoreGatewayServiceDown
    expr: |
      sum without (instance, pod, backend) (kvstore_gateway_service_instances or kvstore_gateway_instance_up) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The service {{ $labels.service }} has no available instance.
      description: >-
        Its instances are unhealthy, draining or no longer registered. `kvstore gateway status` lists
        the registered ones with their state. Restart them, or roll back the last release.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayservicedown

  - alert: KvstoreGatewayServiceFails
    expr: |
      sum without (instance, pod, route, method, code, grpc_status) (
        rate(kvstore_gateway_requests_total{service!="", code=~"5.."}[5m])
        or rate(kvstore_gateway_requests_total{
          service!="", code!~"4..", grpc_status=~"UNKNOWN|DEADLINE_EXCEEDED|UNIMPLEMENTED|INTERNAL|UNAVAILABLE|DATA_LOSS"
        }[5m])
      )
        / sum without (instance, pod, route, method, code, grpc_status) (
          rate(kvstore_gateway_requests_total{service!=""}[5m])
        ) > 0.05
      unless sum without (instance, pod, route, method, code, grpc_status) (
        rate(kvstore_gateway_requests_total{service!="", code=~"5.."}[2m])
        or rate(kvstore_gateway_requests_total{
          service!="", code!~"4..", grpc_status=~"UNKNOWN|DEADLINE_EXCEEDED|UNIMPLEMENTED|INTERNAL|UNAVAILABLE|DATA_LOSS"
        }[2m])
      )
        <= 0.05 * sum without (instance, pod, route, method, code, grpc_status) (
          rate(kvstore_gateway_requests_total{service!=""}[2m])
        )
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.service }} fail."
      description: >-
        First run `kvstore gateway status {{ $labels.service }}`, which names the service's last change.
        If the errors began with it, revert it. Otherwise, drain an instance that stands out with
        `kvstore service leave`, or set `weight: 0` on a failing version's target in the route.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayservicefails

  # The members' verdict, which `kvstore doctor` and the console show too. The range bridges a restart.
  - alert: KvstoreGatewayServiceDegraded
    expr: max without (instance, pod) (last_over_time(kvstore_gateway_failing_service_revision[2m]))
    for: 3m
    labels: {severity: warning}
    annotations:
      summary: >-
        Instances of {{ $labels.service }} fail their requests. Its last change is
        {{ if gt $value 0.0 }}revision {{ $value | printf "%.0f" }}{{ else }}unknown{{ end }}.
      description: >-
        `kvstore gateway status {{ $labels.service }}` shows the time, author and key of that change,
        and any restart or release that may be the cause instead. Undo the one with which the errors began.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayservicedegraded

  - alert: KvstoreGatewayInstancesUnstable
    expr: sum without (instance, pod) (increase(kvstore_gateway_ejections_total[15m])) > 5
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Instances of {{ $labels.service }} are flapping.
      description: >-
        They were ejected {{ $value | humanize }} times in 15 minutes (reason: {{ $labels.why }}).
        Check their memory use, restarts and logs.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayinstancesunstable

  - alert: KvstoreGatewayRetriesExhausted
    expr: |
      increase(kvstore_gateway_retry_budget_exhausted_total[5m]) > 0
        unless increase(kvstore_gateway_retry_budget_exhausted_total[2m]) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The gateway at {{ $labels.instance }} has exhausted its retry budget.
      description: >-
        More than a fifth of the requests need a retry. Use the rate of
        kvstore_gateway_retries_total by service to find the failing instances, and fix them.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayretriesexhausted

  - alert: KvstoreGatewayFull
    expr: |
      increase(kvstore_gateway_connections_rejected_total[5m]) > 0
        unless increase(kvstore_gateway_connections_rejected_total[2m]) == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The gateway at {{ $labels.instance }} is at its connection limit.
      description: >-
        Start another gateway, or raise this one's file limit (`ulimit -Hn`). A worker accepts half
        as many connections as files, up to 20,000. If kvstore_gateway_connections_open grows while
        the request rate does not, a client is leaking connections.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayfull

  - alert: KvstoreGatewaySpansDropped
    expr: |
      increase(kvstore_gateway_spans_dropped_total[10m]) > 0
        unless increase(kvstore_gateway_spans_dropped_total[2m]) == 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The gateway at {{ $labels.instance }} is dropping spans.
      description: >-
        The collector at OTEL_EXPORTER_OTLP_ENDPOINT is unreachable, rejecting spans or too slow.
        The gateway's log has the reason. To send fewer spans, lower OTEL_TRACES_SAMPLER_ARG.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayspansdropped

  - alert: KvstoreGatewayLogLinesDropped
    expr: |
      increase(kvstore_gateway_log_lines_dropped_total[10m]) > 0
        unless increase(kvstore_gateway_log_lines_dropped_total[2m]) == 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The gateway at {{ $labels.instance }} is dropping access log lines.
      description: >-
        The disk for --access-log is full or slow, or the reader of standard output has stalled.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayloglinesdropped

  - alert: KvstoreGatewayCertificateExpires
    expr: kvstore_gateway_certificate_seconds_left < 14 * 86400
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The certificate {{ $labels.file }} at {{ $labels.instance }} expires within 14 days.
      description: >-
        Renew it; no restart is needed. If the file was already replaced, the gateway's log shows
        why it still uses the previous one.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewaycertificateexpires

  - alert: KvstoreGatewayFileRejected
    expr: kvstore_gateway_rejected_files > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The gateway at {{ $labels.instance }} cannot use a replaced certificate or file.
      description: >-
        It keeps the previous version until it restarts. Its log names the file and the reason.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayfilerejected

  - alert: KvstoreGatewayIssuerKeysUnavailable
    expr: kvstore_gateway_issuers_failing > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The gateway {{ $labels.instance }} cannot load the keys of an issuer.
      description: >-
        After a restart or a key rotation, it rejects that issuer's tokens. Its log names the
        issuer and the error.
      runbook_url: docs/runbooks/gateway.md#kvstoregatewayissuerkeysunavailable
