"""Installs and upgrades the chart on a real API server. There is no kubelet, so hooks are off."""

import itertools
import os
from pathlib import Path
from typing import Any, Final

import pytest

from tests.e2e.processes import wait_for
from tests.e2e.versions import PREVIOUS_RELEASE, source_of
from tests.kubernetes.api_server import ApiServer
from tests.support import chart, chart_upgrades
from tests.support.chart_upgrades import BACKUPS, DEFAULTS, ROOT, UPGRADES, confirmed, rejection
from tests.support.length import only_release

FIRST_CHART: Final = "db2950f2"
"""Its releases lack the annotations that the upgrade checks use."""
COLLECTIONS: Final = {
    "StatefulSet": "/apis/apps/v1/namespaces/{}/statefulsets",
    "Deployment": "/apis/apps/v1/namespaces/{}/deployments",
    "Job": "/apis/batch/v1/namespaces/{}/jobs",
    "CronJob": "/apis/batch/v1/namespaces/{}/cronjobs",
    "Secret": "/api/v1/namespaces/{}/secrets",
    "Service": "/api/v1/namespaces/{}/services",
}
DISCOVERY_SECONDS: Final = 30.0
CI_UPGRADES: Final = (
    "unchanged",
    "scale-down",
    "disable-auth",
    "encryption-off",
    "no-volumes",
    "rename",
)
"""The upgrades that CI runs here. ``test_helm_upgrades.py`` runs all, without an API server."""

_numbers = itertools.count()


class LiveRelease:
    """A release in its own namespace, installed from ``source`` and upgraded to today's chart."""

    def __init__(self, api: ApiServer, source: Path) -> None:
        self._api = api
        self._source = source
        self._namespace = f"release-{next(_numbers)}"
        api.create_namespace(self._namespace)

    def helm(self, command: str, *arguments: str | Path) -> str:
        target = (f"--kubeconfig={self._api.kubeconfig}", f"--namespace={self._namespace}")
        return chart.helm(command, *target, *arguments)

    def install(self, settings: str) -> None:
        flags = ("--no-hooks", chart.OPEN_VALUES, "--set", settings)
        self.helm("install", chart.RELEASE, self._source, *flags)

    def upgrade(self, settings: str, *flags: str) -> None:
        if "--reuse-values" not in flags:
            flags += (chart.OPEN_VALUES,)
        self.helm("upgrade", chart.RELEASE, chart.CHART, "--no-hooks", "--set", settings, *flags)

    def path(self, kind: str, name: str = "") -> str:
        return f"{COLLECTIONS[kind].format(self._namespace)}/{name}".rstrip("/")

    def objects(self) -> list[dict[str, Any]]:
        return [
            {"kind": kind, **item}
            for kind in COLLECTIONS
            for item in self._api.call("GET", self.path(kind))["items"]
            if not item["metadata"]["name"].startswith("sh.helm.release.")
        ]


@pytest.fixture(autouse=True)
def isolate_helm(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Drop variables such as HELM_KUBEAPISERVER, which would override the test's kubeconfig."""
    for name in [name for name in os.environ if name.startswith("HELM_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path))


@pytest.fixture(scope="module", params=["current", *only_release(["previous"])])
def source(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The chart that a release is installed from."""
    if request.param == "current":
        return chart.CHART
    link = tmp_path_factory.mktemp("previous") / "source"
    return source_of(PREVIOUS_RELEASE, link) / "deploy/helm"


@pytest.fixture
def release(api: ApiServer, source: Path) -> LiveRelease:
    return LiveRelease(api, source)


@pytest.mark.parametrize(
    ("source", "name"),
    [
        *(("current", name) for name in CI_UPGRADES),
        *only_release(("current", name) for name in UPGRADES if name not in CI_UPGRADES),
        *only_release(("previous", name) for name in UPGRADES),
    ],
    indirect=["source"],
)
def test_upgrade_is_applied_or_rejected_with_manual_steps(release: LiveRelease, name: str) -> None:
    chart_upgrades.check_upgrade(release, UPGRADES[name])


def test_unsupported_release_is_upgraded_only_after_a_stop(api: ApiServer, tmp_path: Path) -> None:
    release = LiveRelease(api, source_of(FIRST_CHART, tmp_path / "source") / "deploy/helm")
    release.install(DEFAULTS)
    chart_upgrades.check_upgrade_after_a_stop(release)


def test_one_member_grows_to_three(release: LiveRelease) -> None:
    chart_upgrades.check_growth_from_one_member(release)


def test_scaling_down_and_up(release: LiveRelease) -> None:
    chart_upgrades.check_scaling_down_and_up(release)


def test_scaling_with_reused_values_restarts_no_member(release: LiveRelease, source: Path) -> None:
    release.install(f"{ROOT},{BACKUPS}")
    if source != chart.CHART:
        # A new chart version has a new pod template, with or without scaling.
        release.upgrade(DEFAULTS, "--reuse-values")
    before = chart.only(release.objects(), "StatefulSet")["spec"]
    release.upgrade("replicaCount=5", "--reuse-values")
    assert chart.only(release.objects(), "StatefulSet")["spec"] == before | {"replicas": 5}
    # The join job's pod template changes, which Kubernetes does not allow in place.
    release.upgrade("image.tag=next", "--reuse-values")
    (job,) = chart.jobs(release.objects(), "join")
    assert job["spec"]["template"]["spec"]["containers"][0]["image"] == "kvstore:next"


@pytest.mark.parametrize("has_role", ["true", "false"])
def test_notes_name_the_remaining_setup(api: ApiServer, has_role: str) -> None:
    release = LiveRelease(api, chart.CHART)
    release.install(f"serviceAccount.create={has_role}")
    notes = release.helm("get", "notes", chart.RELEASE)
    assert "kvstore policy set config/ --keep-history 90d --quota 100MB" in notes
    assert ("cannot record that the cluster has formed" in notes) == (has_role == "false")


def test_upgrade_enables_authentication(api: ApiServer, release: LiveRelease) -> None:
    release.install(DEFAULTS)
    release.upgrade(ROOT)
    job = chart.only(chart.resources_of(release.helm("get", "hooks", chart.RELEASE)), "Job")
    assert "post-upgrade" in job["metadata"]["annotations"]["helm.sh/hook"]
    api.call("POST", release.path("Job"), job)


def test_upgrade_with_reused_values_adds_the_gateway(release: LiveRelease) -> None:
    release.install(ROOT)
    gateway = "gateway.enabled=true,gateway.existingSecret=a,gateway.dnsZone=kv.internal"
    release.upgrade(gateway, "--reuse-values")
    assert chart.only(release.objects(), "Deployment")["spec"]["replicas"] == 2
    # The job's pod template changes, which Kubernetes does not allow in place.
    tls = "auth.client.secureTransport=true,auth.client.existingSecret=tls"
    release.upgrade(f"gateway.existingSecret=b,{tls}", "--reuse-values")
    (job,) = chart.jobs(release.objects(), "gateway-user")
    assert job["metadata"]["name"].startswith("kvstore-gateway-user-")


@pytest.mark.parametrize(
    "name",
    ["services/kubernetes.yaml", "services/kubernetes-run.yaml", "../examples/agent-sidecar.yaml"],
)
def test_recipe_is_accepted_at_the_restricted_level(api: ApiServer, name: str) -> None:
    recipe, *services = chart.resources_of((chart.DEPLOY / name).read_text())
    release = LiveRelease(api, chart.CHART)
    api.call("POST", f"{release.path('Deployment')}?fieldValidation=Strict", recipe)
    for service in services:
        api.call("POST", f"{release.path('Service')}?fieldValidation=Strict", service)
    namespace = release.path("Secret").removesuffix("/secrets")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    api.call("PATCH", namespace, {"metadata": {"labels": labels}})
    api.call("POST", f"{namespace}/serviceaccounts", {"metadata": {"name": "default"}})
    pod = recipe["spec"]["template"]["spec"]
    api.call("POST", f"{namespace}/pods", {"metadata": {"name": "web"}, "spec": pod})
    for container in (*pod.get("initContainers", ()), *pod["containers"]):
        assert container["resources"]["requests"].keys() == {"cpu", "memory"}


def test_manual_steps_for_larger_volumes_work(api: ApiServer, release: LiveRelease) -> None:
    release.install(DEFAULTS)
    rejection(release, "persistence.size=16Gi")
    # Not --cascade=orphan, which waits for the garbage collector; there are no pods to keep.
    api.call("DELETE", release.path("StatefulSet", chart.RELEASE))
    release.upgrade("persistence.size=16Gi")
    (claim,) = chart.only(release.objects(), "StatefulSet")["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["resources"]["requests"]["storage"] == "16Gi"


def test_generated_secret_can_become_an_existing_one(api: ApiServer, release: LiveRelease) -> None:
    release.install(ROOT)
    settings = "auth.rbac.create=true,auth.rbac.existingSecret=kvstore-root"
    assert "helm.sh/resource-policy=keep" in rejection(release, settings)
    keep = {"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}}
    api.call("PATCH", release.path("Secret", "kvstore-root"), keep)
    release.upgrade(settings)
    assert chart.only(release.objects(), "Secret")["data"] == {"root-password": "b2xk"}


def test_existing_secret_is_not_dropped_unnoticed(release: LiveRelease) -> None:
    release.install(f"{BACKUPS},auth.rbac.create=true,auth.rbac.existingSecret=mine")
    assert "auth disable" in rejection(release, BACKUPS)


@pytest.fixture(scope="module")
def certificate_resource(api: ApiServer) -> None:
    """Register cert-manager's Certificate, without a schema."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "cert-manager.io",
        "scope": "Namespaced",
        "names": {"kind": "Certificate", "plural": "certificates"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = {"metadata": {"name": "certificates.cert-manager.io"}, "spec": spec}
    api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)

    def is_served() -> bool:
        return spec["group"] in [group["name"] for group in api.call("GET", "/apis")["groups"]]

    wait_for("the Certificate resource is served", is_served, DISCOVERY_SECONDS)


@pytest.mark.usefixtures("certificate_resource")
def test_new_issuer_needs_confirmation(release: LiveRelease) -> None:
    issuer = "auth.peer.secureTransport=true,certManager.enabled=true,certManager.issuerRef.name"
    release.install(f"{issuer}=a")
    release.upgrade(f"{issuer}=a")
    release.upgrade(confirmed(f"{issuer}=b", rejection(release, f"{issuer}=b")))
