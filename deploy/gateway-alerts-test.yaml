# promtool test rules deploy/gateway-alerts-test.yaml
# Each alert fires for its failure, and none fires for a healthy gateway.
rule_files: [gateway-alerts.yaml]
evaluation_interval: 1m

tests:
- name: A healthy gateway
  interval: 1m
  input_series:
  - {series: 'up{job="kvstore-gateway", instance="a"}', values: 1x60}
  - {series: 'kvstore_gateway_store_connected{instance="a"}', values: 1x60}
  - {series: 'kvstore_gateway_revision_age_seconds{instance="a"}', values: 5x60}
  - {series: 'kvstore_gateway_instance_up{instance="a", service="web", backend="1"}', values: 1x60}
  - {series: 'kvstore_gateway_instance_up{instance="a", service="web", backend="2"}', values: 0x60}
  - {series: 'kvstore_gateway_service_instances{instance="a", service="web"}', values: 1x60}
  - {series: 'kvstore_gateway_invalid_documents{instance="a", kind="routes", in_effect="none"}', values: 0x60}
  - {series: 'kvstore_gateway_requests_total{instance="a", service="web", code="200"}', values: 0+97x60}
  - {series: 'kvstore_gateway_requests_total{instance="a", service="web", code="502"}', values: 0+3x60}
  - {series: 'kvstore_gateway_requests_total{instance="a", service="", code="503"}', values: 0+50x60}
  - {series: 'kvstore_gateway_ejections_total{instance="a", service="web", why="errors"}', values: 0x30 3x30}
  - {series: 'kvstore_gateway_retry_budget_exhausted_total{instance="a"}', values: 7x60}
  - {series: 'kvstore_gateway_connections_rejected_total{instance="a"}', values: 7x60}
  - {series: 'kvstore_gateway_spans_dropped_total{instance="a"}', values: 7x60}
  - {series: 'kvstore_gateway_log_lines_dropped_total{instance="a"}', values: 7x60}
  promql_expr_test:
  - {expr: ALERTS, eval_time: 10m, exp_samples: []}
  - {expr: ALERTS, eval_time: 40m, exp_samples: []}

- name: Every failure
  interval: 1m
  input_series:
  - {series: 'up{job="kvstore-gateway", instance="a"}', values: 0x60}
  - {series: 'kvstore_gateway_store_connected{instance="a"}', values: 0x60}
  - {series: 'kvstore_gateway_revision_age_seconds{instance="a"}', values: 0+60x60}
  - {series: 'kvstore_gateway_instance_up{instance="a", service="web", backend="1"}', values: 0x60}
  - {series: 'kvstore_gateway_service_instances{instance="a", service="web"}', values: 0x60}
  - {series: 'kvstore_gateway_invalid_documents{instance="a", kind="routes", in_effect="none"}', values: 1x60}
  - {series: 'kvstore_gateway_requests_total{instance="a", service="web", code="200"}', values: 0+90x60}
  - {series: 'kvstore_gateway_requests_total{instance="a", service="web", code="502"}', values: 0+10x60}
  - {series: 'kvstore_gateway_ejections_total{instance="a", service="web", why="errors"}', values: 0+1x60}
  - {series: 'kvstore_gateway_retry_budget_exhausted_total{instance="a"}', values: 0+1x60}
  - {series: 'kvstore_gateway_connections_rejected_total{instance="a"}', values: 0+1x60}
  - {series: 'kvstore_gateway_spans_dropped_total{instance="a"}', values: 0+1x60}
  - {series: 'kvstore_gateway_log_lines_dropped_total{instance="a"}', values: 0+1x60}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayDown"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayWithoutStore"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayOutdated"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayInvalidDocument"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayServiceDown"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayServiceFails"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayInstancesUnstable"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayRetriesExhausted"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayFull"}', value: 1}
    - {labels: '{alertname="KvstoreGatewaySpansDropped"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayLogLinesDropped"}', value: 1}

- name: Failing gRPC calls
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_requests_total{service="a", code="200", grpc_status="OK"}', values: 0+90x60}
  - {series: 'kvstore_gateway_requests_total{service="a", code="200", grpc_status="INTERNAL"}', values: 0+4x60}
  - {series: 'kvstore_gateway_requests_total{service="a", code="503", grpc_status="UNAVAILABLE"}', values: 0+6x60}
  - {series: 'kvstore_gateway_requests_total{service="b", code="200", grpc_status="OK"}', values: 0+90x60}
  - {series: 'kvstore_gateway_requests_total{service="b", code="200", grpc_status="NOT_FOUND"}', values: 0+10x60}
  - {series: 'kvstore_gateway_requests_total{service="b", code="429", grpc_status="UNAVAILABLE"}', values: 0+10x60}
  promql_expr_test:
  - expr: count by (alertname, service) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayServiceFails", service="a"}', value: 1}

- name: A brief store outage
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_store_connected{instance="a"}', values: 1x5 0 1x20}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7m, exp_samples: []}

- name: An expiring certificate
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_certificate_seconds_left{file="old.pem"}', values: 1000000-60x30}
  - {series: 'kvstore_gateway_certificate_seconds_left{file="new.pem"}', values: 7000000-60x30}
  promql_expr_test:
  - expr: count by (alertname, file) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayCertificateExpires", file="old.pem"}', value: 1}

- name: A rejected certificate
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_rejected_files{instance="a"}', values: 1x20}
  - {series: 'kvstore_gateway_rejected_files{instance="b"}', values: 0x17 1x3}
  promql_expr_test:
  - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayFileRejected", instance="a"}', value: 1}

- name: An unreachable issuer
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_issuers_failing{instance="a"}', values: 1x20}
  - {series: 'kvstore_gateway_issuers_failing{instance="b"}', values: 0x17 1x3}
  promql_expr_test:
  - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayIssuerKeysUnavailable", instance="a"}', value: 1}

- name: A healthy staging service beside a failing production service
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_service_instances{env="prod", instance="a", service="web"}', values: 0x30}
  - {series: 'kvstore_gateway_service_instances{env="staging", instance="b", service="web"}', values: 2x30}
  - {series: 'kvstore_gateway_requests_total{env="prod", instance="a", service="web", route="r", method="GET", code="503"}', values: 0+10x30}
  - {series: 'kvstore_gateway_requests_total{env="staging", instance="b", service="web", route="r", method="GET", code="200"}', values: 0+900x30}
  promql_expr_test:
  - expr: count by (alertname, env) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayServiceDown", env="prod"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayServiceFails", env="prod"}', value: 1}

- name: A dead gateway alerts in any kvstore gateway job, but another product's does not
  interval: 1m
  input_series:
  - {series: 'up{job="kvstore-gateway", instance="a"}', values: 1x5}
  - {series: 'up{job="kvstore-gateway-staging", instance="b"}', values: 0x5}
  - {series: 'up{job="monitoring/kvstore-eu-gateway", instance="c"}', values: 0x5}
  - {series: 'up{job="pushgateway", instance="d"}', values: 0x5}
  promql_expr_test:
  - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
    eval_time: 5m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayDown", instance="b"}', value: 1}
    - {labels: '{alertname="KvstoreGatewayDown", instance="c"}', value: 1}

- name: A restart that loses the outdated state does not resolve the alert, but reaching the store does
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_revision_age_seconds{job="kvstore-gateway", instance="empty"}', values: 0+60x20 0x20}
  - {series: 'kvstore_gateway_revision{job="kvstore-gateway", instance="empty"}', values: 7x20 0x20}
  - {series: 'kvstore_gateway_revision_age_seconds{job="kvstore-gateway", instance="cured"}', values: 0+60x20 0x20}
  - {series: 'kvstore_gateway_revision{job="kvstore-gateway", instance="cured"}', values: 7x20 0x5 9x14}
  promql_expr_test:
  - expr: count by (instance) (ALERTS{alertname="KvstoreGatewayOutdated", alertstate="firing"})
    eval_time: 40m
    exp_samples:
    - {labels: '{instance="empty"}', value: 1}

- name: The page for a failing service leads to its last change first
  interval: 1m
  input_series:
  - {series: 'kvstore_gateway_requests_total{instance="a", service="pay", code="500"}', values: 0+60x10}
  alert_rule_test:
  - eval_time: 10m
    alertname: KvstoreGatewayServiceFails
    exp_alerts:
    - exp_labels: {severity: critical, service: pay}
      exp_annotations:
        summary: 100% of the requests to pay fail.
        description: >-
          First run `kvstore gateway status pay`, which names the service's last change.
          If the errors began with it, revert it. Otherwise, drain an instance that stands out with
          `kvstore service leave`, or set `weight: 0` on a failing version's target in the route.
        runbook_url: docs/runbooks/gateway.md#kvstoregatewayservicefails

- name: A degraded service alerts with its last change through a restart, but a brief failure does not
  interval: 15s
  input_series:
  - {series: 'kvstore_gateway_failing_service_revision{instance="a", service="cart"}', values: 1234567x20 stale _x3 1234567x15}
  - {series: 'kvstore_gateway_failing_service_revision{instance="a", service="mail"}', values: _x14 7x2 stale}
  promql_expr_test:
  - expr: count by (alertname, service) (ALERTS{alertstate="firing"})
    eval_time: 7m
    exp_samples:
    - {labels: '{alertname="KvstoreGatewayServiceDegraded", service="cart"}', value: 1}
  alert_rule_test:
  - eval_time: 6m
    alertname: KvstoreGatewayServiceDegraded
    exp_alerts:
    - exp_labels: {severity: warning, service: cart}
      exp_annotations:
        summary: Instances of cart fail their requests. Its last change is revision 1234567.
        description: >-
          `kvstore gateway status cart` shows the time, author and key of that change,
          and any restart or release that may be the cause instead. Undo the one with which the errors began.
        runbook_url: docs/runbooks/gateway.md#kvstoregatewayservicedegraded
