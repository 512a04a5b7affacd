"""The chart renders valid Kubernetes manifests, and the plain manifests are up to date."""

import json
import re
import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from kvstore.version import KVSTORE_VERSION
from tests.support import chart
from tests.support.chart_upgrades import CLIENT_TLS, ROOT

KUBERNETES_VERSIONS = ("1.27", "1.31", "1.35")
"""The oldest version that the chart supports, and later ones."""
NOT_OF_KUBERNETES = ("cert-manager.io/", "monitoring.coreos.com/")

ROOT_PASSWORD = "KVSTORE_INITIAL_ROOT_PASSWORD_FILE"
needs_helm = pytest.mark.skipif(chart.HELM is None, reason=f"needs helm: {chart.INSTALL_HINT}")


def _manifest(variant: str) -> str:
    return chart.manifest_of(variant).read_text(encoding="utf-8")


@pytest.mark.parametrize("variant", chart.VARIANTS)
def test_plain_manifests_are_up_to_date(variant: str) -> None:
    text = _manifest(variant)
    assert text.startswith(chart.heading(variant)), "run `make manifests`"
    if chart.HELM is not None:
        # Helm 3 and 4 differ in blank lines.
        rendered = chart.resources_of(chart.render(variant))
        assert chart.resources_of(text) == rendered, "run `make manifests`"


def test_manifests_match_the_kubernetes_schemas() -> None:
    validate = pytest.importorskip(
        "kubernetes_validate", reason="needs Kubernetes' schemas: pip install kubernetes-validate"
    )
    resources = [each for name in chart.VARIANTS for each in chart.resources_of(_manifest(name))]
    for resource in resources:
        if not resource["apiVersion"].startswith(NOT_OF_KUBERNETES):
            for version in KUBERNETES_VERSIONS:
                validate.validate(resource, version, strict=True)


@needs_helm
def test_helm_lint_passes() -> None:
    for variant in chart.VARIANTS:
        values = chart.CHART / "ci" / f"{variant}-values.yaml"
        assert "0 chart(s) failed" in chart.helm("lint", "--strict", chart.CHART, "-f", values)


@needs_helm
@pytest.mark.parametrize(
    ("setting", "words"),
    [
        ("replicaCuont=5", "replicaCuont"),
        ("replicaCount=1", "initialReplicaCount"),
        ("disasterRecovery.enabled=true,encryption.existingSecret=a", "disasterRecovery.encryptTo"),
        ("auth.client.secureTransport=true", "needs a certificate"),
        ("certManager.enabled=true", "issuerRef.name"),
        ("auth.client.enableAuthentication=true", "auth.client.secureTransport"),
        ("auth.peer.useAutoTLS=true", "auth.peer.secureTransport"),
        ("auth.rbac.rootPassword=secret", "auth.rbac.create"),
        (f"gateway.enabled=true,{ROOT}", "gateway.existingSecret"),
        (
            "gateway.enabled=true,auth.client.secureTransport=true,auth.client.existingSecret=a,"
            "auth.client.enableAuthentication=true",
            "gateway.certificateSecret",
        ),
    ],
)
def test_invalid_values_are_rejected_by_name(setting: str, words: str) -> None:
    with pytest.raises(chart.HelmError, match=words):
        chart.helm(*chart.TEMPLATE, "--set", setting)


@needs_helm
def test_chart_renders_only_after_authentication_is_chosen_or_declined() -> None:
    with pytest.raises(chart.HelmError, match="choose authentication"):
        chart.helm(*chart.BARE_TEMPLATE)
    certificates = f"{CLIENT_TLS},auth.client.enableAuthentication=true"
    readme = (chart.CHART / "README.md").read_text(encoding="utf-8").replace("\\\n", "")
    (install,) = re.findall(r"^\$ helm install .*", readme, re.MULTILINE)
    documented = ",".join(re.findall(r"--set (\S+)", install))
    choices = {documented: True, "auth.rbac.create=false": False, certificates: False}
    for settings, has_root in choices.items():
        members = _stateful_set(chart.helm(*chart.BARE_TEMPLATE, "--set", settings))
        assert (ROOT_PASSWORD in chart.member_env(members)) == has_root, settings


@pytest.mark.parametrize("variant", chart.VARIANTS)
def test_plain_manifests_have_authentication(variant: str) -> None:
    assert ROOT_PASSWORD in chart.member_env(_stateful_set(_manifest(variant)))


def _stateful_set(text: str) -> dict[str, Any]:
    return chart.only(chart.resources_of(text), "StatefulSet")


@needs_helm
def test_scaling_restarts_no_member() -> None:
    # A changed pod template would make Kubernetes restart every pod.
    three, five = (
        _stateful_set(chart.render("kvstore", "--set", f"replicaCount={count}")) for count in (3, 5)
    )
    assert five["spec"].pop("replicas") == 5
    assert three["spec"].pop("replicas") == 3
    assert three["spec"] == five["spec"]


@needs_helm
def test_prometheus_rules_can_omit_the_etcd_alerts() -> None:
    expected = {name: chart.DEPLOY / f"{name}-alerts.yaml" for name in ("etcd", "kvstore")}
    groups = {name: yaml.safe_load(path.read_text())["groups"] for name, path in expected.items()}
    enabled = ("--set", "metrics.prometheusRule.enabled=true")
    with_all = chart.resources_of(chart.render("kvstore", *enabled))
    rules = [it for it in with_all if it["kind"] == "PrometheusRule"]
    assert [it["spec"]["groups"][: len(groups["kvstore"])] for it in rules] == [
        groups["etcd"],
        groups["kvstore"],
    ]
    some = chart.render("kvstore", *enabled, "--set", "metrics.prometheusRule.etcdAlerts=false")
    assert rules[1] in chart.resources_of(some)
    assert rules[0] not in chart.resources_of(some)


@needs_helm
def test_gateway_is_monitored_and_leaves_the_members_unchanged() -> None:
    text = chart.render("kvstore-gateway", "--set", "metrics.prometheusRule.enabled=true")
    assert _stateful_set(text) == _stateful_set(_manifest("kvstore-secure"))
    resources = {(it["kind"], it["metadata"]["name"]): it for it in chart.resources_of(text)}
    (group,) = yaml.safe_load((chart.DEPLOY / "gateway-alerts.yaml").read_text())["groups"]
    assert group in resources["PrometheusRule", "kvstore"]["spec"]["groups"]
    labels = resources["ServiceMonitor", "kvstore-gateway"]["spec"]["selector"]["matchLabels"]
    assert labels.items() <= resources["Service", "kvstore-gateway"]["metadata"]["labels"].items()
    pod = resources["Deployment", "kvstore-gateway"]["spec"]["template"]
    selecting = [
        name
        for (kind, name), it in resources.items()
        if kind == "Service" and it["spec"]["selector"].items() <= pod["metadata"]["labels"].items()
    ]
    assert selecting == ["kvstore-gateway"]
    assert "kvstore-root" not in _scalars(pod)


def test_schema_matches_the_default_values() -> None:
    values = yaml.safe_load((chart.CHART / "values.yaml").read_text(encoding="utf-8"))
    schema = json.loads((chart.CHART / "values.schema.json").read_text(encoding="utf-8"))

    def compare(given: dict[str, Any], described: dict[str, Any], where: str) -> None:
        if "properties" not in described:
            return
        assert described["additionalProperties"] is False, where
        assert given.keys() <= described["properties"].keys(), where
        for name, value in given.items():
            if isinstance(value, dict):
                compare(value, described["properties"][name], f"{where}.{name}")

    compare(values, schema, "values")


def test_chart_version_matches_the_package() -> None:
    described = yaml.safe_load((chart.CHART / "Chart.yaml").read_text(encoding="utf-8"))
    assert described["appVersion"] == KVSTORE_VERSION


@pytest.mark.parametrize("variant", chart.VARIANTS)
def test_pod_termination_removes_no_member(variant: str) -> None:
    pod = _stateful_set(_manifest(variant))["spec"]["template"]["spec"]
    assert pod["containers"][0]["lifecycle"] == {"preStop": {"exec": {"command": ["sleep", "3"]}}}


def _render(directory: Path, values: dict[str, Any], *more: str) -> list[dict[str, Any]]:
    # A file, because Helm reads its numbers as floats, unlike those of --set.
    path = directory / "values.json"
    path.write_text(json.dumps(values))
    return chart.resources_of(chart.helm(*chart.TEMPLATE, "--values", path, *more))


@needs_helm
def test_read_replicas_join_as_replicas_and_leave_the_voters_unchanged(tmp_path: Path) -> None:
    values = {"readReplicas": {"count": 2, "nodeSelector": {"site": "b"}}}
    resources = {(it["kind"], it["metadata"]["name"]): it for it in _render(tmp_path, values)}
    assert resources["StatefulSet", "kvstore"] == chart.only(_render(tmp_path, {}), "StatefulSet")
    replicas = resources["StatefulSet", "kvstore-read"]
    pod = replicas["spec"]["template"]
    assert (replicas["spec"]["replicas"], pod["spec"]["nodeSelector"]) == (2, {"site": "b"})
    selecting = [
        name
        for (kind, name), it in resources.items()
        if kind == "Service" and it["spec"]["selector"].items() <= pod["metadata"]["labels"].items()
    ]
    assert sorted(selecting) == ["kvstore-read", replicas["spec"]["serviceName"]]
    env = chart.member_env(replicas)
    assert env["KVSTORE_INITIAL_CLUSTER_STATE"] == "existing"
    url = env["KVSTORE_INITIAL_ADVERTISE_PEER_URLS"]
    assert url == "http://$(KVSTORE_NAME).kvstore-read-headless.kvstore.svc.cluster.local:2380"
    (job,) = chart.jobs(list(resources.values()), "join")
    assert chart.member_env(job)["READ_REPLICAS"].split(",") == [
        f"{name}={url.replace('$(KVSTORE_NAME)', name)}"
        for name in ("kvstore-read-0", "kvstore-read-1")
    ]
    policy = resources["NetworkPolicy", "kvstore"]["spec"]
    assert policy["podSelector"] == policy["ingress"][0]["from"][0]["podSelector"]
    assert policy["podSelector"]["matchExpressions"][0]["values"] == ["member", "read-replica"]


@needs_helm
def test_backup_job_with_a_token_gets_no_root_password(tmp_path: Path) -> None:
    values = {
        "auth": {"rbac": {"create": True, "existingSecret": "root"}},
        "disasterRecovery": {"enabled": True, "tokenSecret": "backup"},
    }
    [job] = [each for each in _render(tmp_path, values) if each["kind"] == "CronJob"]
    [container] = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    variables = {each["name"]: each.get("valueFrom") for each in container["env"]}
    assert variables == {
        "KVSTORE_ENDPOINTS": None,
        "KVSTORE_TOKEN": {"secretKeyRef": {"name": "backup", "key": "token"}},
    }


@needs_helm
@pytest.mark.parametrize("choice", [{"encryptTo": ["age1key"]}, {"plaintext": True}])
def test_backups_of_encrypted_members_have_a_key_or_are_plaintext_on_request(
    tmp_path: Path, choice: dict[str, object]
) -> None:
    values = {
        "auth": {"rbac": {"create": True, "existingSecret": "root"}},
        "encryption": {"existingSecret": "keys"},
        "disasterRecovery": {"enabled": True, **choice},
    }
    [job] = [each for each in _render(tmp_path, values) if each["kind"] == "CronJob"]
    [container] = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    variable = {"name": "KVSTORE_BACKUP_PLAINTEXT", "value": "true"}
    assert (variable in container["env"]) == ("plaintext" in choice)
    assert ("--encrypt-to=age1key" in container["command"]) == ("encryptTo" in choice)


def _scalars(node: Any) -> list[Any]:
    """Return every key and leaf of a document."""
    if isinstance(node, dict):
        return _scalars([*node, *node.values()])
    if isinstance(node, list):
        return [scalar for item in node for scalar in _scalars(item)]
    return [node]


def _with_all_strings(schema: dict[str, Any], text: str) -> Any:
    """Build values that enable every feature and set every free-form string to ``text``."""
    if "properties" in schema:
        values = {name: _with_all_strings(it, text) for name, it in schema["properties"].items()}
        return {name: value for name, value in values.items() if value is not None}
    if schema.get("type") == "array":
        return [text] if schema["items"]["type"] == "string" else None
    if schema.get("type") in ("boolean", ["boolean", "null"]):
        return True
    return text if schema.get("type") == "string" else None


@pytest.mark.long
@needs_helm
@pytest.mark.parametrize("existing", [True, False], ids=["own-secrets", "generated-secrets"])
@pytest.mark.parametrize("text", ["0123", "true", "*a: b #c", "{'\"\\\n- é"])
def test_every_string_value_is_quoted(tmp_path: Path, text: str, existing: bool) -> None:
    schema = json.loads((chart.CHART / "values.schema.json").read_text(encoding="utf-8"))

    def render(string: str) -> list[Any]:
        values = _with_all_strings(schema, string)
        values["replicaCount"] = 5
        # A recovery replaces the other jobs; test_helm_recovery.py checks its strings.
        del values["recovery"]
        for side in ("client", "peer"):
            values["auth"][side]["useAutoTLS"] = False
        if not existing:
            backups = values["disasterRecovery"]
            backups["destination"] = backups["pvc"]["existingClaim"] = ""
            for section in values["auth"].values():
                section["existingSecret"] = ""
        scalars = _scalars(_render(tmp_path, values))
        # A PromQL selector escapes the name, and a Job's name has a hash of the values.
        skipped = ("cronjob=", "-join-", "-gateway-user-", "-formation-", "-backup-volume-")
        return [it for it in scalars if not any(part in str(it) for part in skipped)]

    plain = render("PLACEHOLDER")
    assert render(text) == [
        it.replace("PLACEHOLDER", text) if isinstance(it, str) else it for it in plain
    ]


@needs_helm
def test_numbers_and_booleans_get_the_type_that_kubernetes_expects(tmp_path: Path) -> None:
    given, expected = {"a": 1000000, "b": True, "no": "1"}, {"a": "1000000", "b": "true", "no": "1"}
    values = {
        "podAnnotations": given,
        "commonLabels": given,
        "nodeSelector": given,
        "autoCompactionRetention": 1000000,
        "autoCompactionNearQuota": False,
        "extraEnvVars": [{"name": "KVSTORE_QUOTA_BACKEND_BYTES", "value": 8589934592}],
        "podSecurityContext": {"fsGroup": 1000660000},
        "pdb": {"maxUnavailable": "1"},
    }
    resources = _render(tmp_path, values, "--namespace=123")
    members = chart.only(resources, "StatefulSet")
    pod = members["spec"]["template"]
    assert pod["metadata"]["annotations"] == pod["spec"]["nodeSelector"] == expected
    assert expected.items() <= pod["metadata"]["labels"].items()
    assert pod["spec"]["securityContext"]["fsGroup"] == 1000660000
    assert chart.member_env(members)["KVSTORE_AUTO_COMPACTION_RETENTION"] == "1000000"
    assert chart.member_env(members)["KVSTORE_AUTO_COMPACTION_NEAR_QUOTA"] == "false"
    assert chart.member_env(members)["KVSTORE_QUOTA_BACKEND_BYTES"] == "8589934592"
    assert chart.only(resources, "PodDisruptionBudget")["spec"]["maxUnavailable"] == 1
    assert {each["metadata"]["namespace"] for each in resources} == {"123"}


@needs_helm
def test_extra_variables_replace_those_of_the_chart(tmp_path: Path) -> None:
    name = {"name": "KVSTORE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}
    extra = [
        {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        {"name": "KVSTORE_ADVERTISE_CLIENT_URLS", "value": "http://$(POD_IP):2379"},
        {"name": "KVSTORE_LOG_LEVEL", "value": "debug"},
    ]
    members = chart.only(_render(tmp_path, {"extraEnvVars": [*extra, name]}), "StatefulSet")
    variables = members["spec"]["template"]["spec"]["containers"][0]["env"]
    assert len(variables) == len(chart.member_env(members))
    # A value can refer only to earlier variables.
    assert variables[0] == name
    assert variables[-3:] == extra


@needs_helm
def test_jobs_are_scheduled_like_members(tmp_path: Path) -> None:
    scheduling = {
        "priorityClassName": "storage",
        "nodeSelector": {"pool": "storage"},
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "rack"}],
    }
    nodes: dict[str, Any] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {}}}
    affinity = {**nodes, "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": []}}
    jobs = "replicaCount=5,disasterRecovery.enabled=true,auth.rbac.create=true"
    resources = _render(
        tmp_path, scheduling | {"affinity": affinity}, f"--set={jobs},auth.rbac.rootPassword=a"
    )
    specs = [each["spec"].get("jobTemplate", each)["spec"] for each in resources if "spec" in each]
    templates = [spec["template"] for spec in specs if "template" in spec]
    pods = {it["metadata"]["labels"]["app.kubernetes.io/component"]: it["spec"] for it in templates}
    assert pods.keys() == {"member", "backup", "users", "join", "formation", "backup-volume"}
    for component, pod in pods.items():
        assert {name: pod[name] for name in scheduling} == scheduling
        assert pod["affinity"] == (affinity if component == "member" else nodes)


@needs_helm
def test_scrape_annotation_follows_the_metrics_port(tmp_path: Path) -> None:
    values = {"metrics": {"enabled": True}, "containerPorts": {"metrics": 9100}}
    pod = chart.only(_render(tmp_path, values), "StatefulSet")["spec"]["template"]
    assert pod["metadata"]["annotations"]["prometheus.io/port"] == "9100"


@needs_helm
@pytest.mark.parametrize("enabled", [True, False])
def test_parent_chart_can_switch_the_dependency(tmp_path: Path, enabled: bool) -> None:
    shutil.copytree(chart.CHART, tmp_path / "charts" / "kvstore")
    dependency = {"name": "kvstore", "version": "*", "alias": "etcd", "condition": "etcd.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent))
    values: dict[str, Any] = {
        "global": {"team": "a"},
        "etcd": {"enabled": enabled, "replicaCount": 5},
    }
    if enabled:
        values["etcd"] |= {"auth": {"rbac": {"create": False}}}
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
    text = chart.helm("template", "shop", tmp_path, "--kube-version=1.31", "--is-upgrade")
    names = [
        it["metadata"]["name"] for it in chart.resources_of(text) if it["kind"] == "StatefulSet"
    ]
    assert names == (["shop-etcd"] if enabled else [])


@needs_helm
def test_a_job_binds_the_backup_volume_at_installation() -> None:
    resources = chart.resources_of(chart.render("kvstore"))
    (job,) = chart.jobs(resources, "backup-volume")
    (volume,) = job["spec"]["template"]["spec"]["volumes"]
    claim = chart.only(resources, "PersistentVolumeClaim")["metadata"]["name"]
    assert volume["persistentVolumeClaim"]["claimName"] == claim
    assert "annotations" not in job["metadata"], "a hook would run only after --wait"
