"""A release forms its cluster once, and runs each recovery once. See also ``tests/kubelet``."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any, Final

import pytest

from tests.e2e.pods import container_env
from tests.support import chart
from tests.support.chart_upgrades import BACKUPS, DEFAULTS, ROOT, rejection
from tests.support.fake_release import FakeRelease

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(chart.HELM is None, reason=f"needs helm: {chart.INSTALL_HINT}"),
]

SURVIVOR: Final = "recovery.member=kvstore-2"
RESTORE: Final = f"{BACKUPS},recovery.backup=friday"


@pytest.fixture
def release(tmp_path: Path) -> FakeRelease:
    """A release in which kvstore-1 has no volume."""
    release = FakeRelease(tmp_path)
    release.others += [
        {"kind": "PersistentVolumeClaim", "metadata": {"name": f"data-kvstore-{pod}"}}
        for pod in ("0", "2", "read-0")
    ]
    return release


def state(release: FakeRelease) -> Any:
    return chart.only(release.objects(), "ConfigMap")["data"]


def run_container(
    release: FakeRelease, workload: dict[str, Any], directory: Path, exit_code: int = 0
) -> subprocess.CompletedProcess[str]:
    """Run a container's script on a volume, with a ``kvstore`` that prints its environment."""
    pod = workload["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    directory.mkdir(exist_ok=True)
    (directory / "kvstore").write_text(f"#!/bin/sh\nenv\nexit {exit_code}\n")
    (directory / "kvstore").chmod(0o755)
    objects, mount = release.objects() + release.others, directory / "state"
    shutil.rmtree(mount, ignore_errors=True)
    for volume in pod.get("volumes", ()):
        sources = volume.get("projected", {}).get("sources", ())
        chart.mount_config_maps(objects, [each["configMap"]["name"] for each in sources], mount)
    data = {it["metadata"]["name"]: it["data"] for it in objects if it["kind"] == "ConfigMap"}
    env = container_env(container, "kvstore-0", {}) | {"PATH": f"{directory}:{os.defpath}"}
    for row in container.get("env", ()):
        if reference := row.get("valueFrom", {}).get("configMapKeyRef"):
            env[row["name"]] = data.get(reference["name"], {}).get(reference["key"], "")
    command = [
        word.replace("/var/lib/kvstore", str(directory)).replace("/etc/kvstore-state", str(mount))
        for word in (*container["command"], *container["args"])
    ]
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False)


def start(release: FakeRelease, workload: dict[str, Any], directory: Path) -> list[str]:
    """Run a container's script, and return the environment that ``kvstore`` gets, if it runs."""
    output = run_container(release, workload, directory).stdout
    return output.splitlines() if "PATH=" in output else []


def step(resources: list[dict[str, Any]], name: str) -> dict[str, Any]:
    """Return the first job of a recovery step."""
    jobs = chart.jobs(resources, "recovery")
    return next(
        it for it in jobs if it["spec"]["template"]["spec"]["containers"][0]["name"] == name
    )


def recover(release: FakeRelease, values: str) -> None:
    """Upgrade, and keep the ConfigMap that a hook creates."""
    release.upgrade(values)
    release.others.append(chart.only(release.hooks, "ConfigMap"))


def without_lookup(values: str) -> list[dict[str, Any]]:
    return chart.resources_of(chart.helm(*chart.TEMPLATE, "--set", values))


@pytest.mark.parametrize("key", ["formed", "observed"])
def test_founder_joins_through_any_voter_once_the_cluster_has_formed(
    release: FakeRelease, tmp_path: Path, key: str
) -> None:
    release.install("initialReplicaCount=1")
    members = chart.only(release.objects(), "StatefulSet")
    assert "KVSTORE_INITIAL_CLUSTER_STATE=new" in start(release, members, tmp_path)
    state(release)[key] = "true"
    env = start(release, members, tmp_path)
    assert "KVSTORE_INITIAL_CLUSTER_STATE=existing" in env
    assert f"KVSTORE_INITIAL_CLUSTER={state(release)['voters']}" in env


def test_upgrade_records_the_formation_for_good_without_a_role(release: FakeRelease) -> None:
    release.install("image.tag=typo")
    release.upgrade(DEFAULTS)
    assert "formed" not in state(release)
    members = chart.only(release.objects(), "StatefulSet")
    members["status"] = {"readyReplicas": 3}
    # No member is ready in the second upgrade.
    for _ in range(2):
        release.upgrade(DEFAULTS)
        assert state(release)["formed"]
        assert not {"Role", "Job"} & {each["kind"] for each in release.objects()}
        assert chart.only(release.objects(), "StatefulSet")["spec"] == members["spec"]


def test_release_without_volumes_can_start_over(release: FakeRelease) -> None:
    release.install("persistence.enabled=false")
    assert not chart.jobs(release.objects(), "formation")
    chart.only(release.objects(), "StatefulSet")["status"] = {"readyReplicas": 3}
    release.upgrade("persistence.enabled=false")
    assert "formed" not in state(release)


def test_restore_verifies_first_and_runs_while_everything_is_stopped(release: FakeRelease) -> None:
    values = f"{ROOT},{BACKUPS},readReplicas.count=1"
    release.install(values)
    release.upgrade(f"{values},recovery.backup=*a: 'b' #c")
    sets = [each for each in release.objects() if each["kind"] == "StatefulSet"]
    assert [each["spec"]["replicas"] for each in sets] == [0, 0]
    hooks = {each["metadata"]["name"]: each["metadata"]["annotations"] for each in release.hooks}
    order = {name: (it["helm.sh/hook"], it["helm.sh/hook-weight"]) for name, it in hooks.items()}
    assert order == {
        "kvstore-recovery": ("pre-upgrade", "0"),
        "kvstore-0-recovery": ("post-upgrade", "0"),
        "kvstore-recoveries": ("post-upgrade", "1"),
        "kvstore-2-recovery": ("post-upgrade", "2"),
        "kvstore-read-0-recovery": ("post-upgrade", "2"),
        "kvstore-recovery-guard": ("pre-rollback", "-1"),
    }
    assert chart.member_env(step(release.hooks, "verify"))["BACKUP"] == "/backups/*a: 'b' #c"


def test_restore_from_object_storage_needs_no_backup_volume(release: FakeRelease) -> None:
    values = "disasterRecovery.destination=s3://bucket/path/,disasterRecovery.credentialsSecret=s3"
    release.install(values)
    release.upgrade(f"{values},recovery.backup=a")
    for job in (step(release.hooks, "verify"), step(release.hooks, "seed")):
        pod = job["spec"]["template"]["spec"]
        assert chart.member_env(job)["BACKUP"] == "s3://bucket/path/a"
        assert pod["containers"][0]["envFrom"] == [{"secretRef": {"name": "s3"}}]
        assert [volume["name"] for volume in pod["volumes"]] == ["tmp", "data"]


def test_job_that_starts_after_its_recovery_does_nothing(
    release: FakeRelease, tmp_path: Path
) -> None:
    release.install(DEFAULTS)
    release.upgrade("recovery.member=kvstore-2")
    jobs = {name: step(release.hooks, name) for name in ("seed", "join")}
    assert all(start(release, job, tmp_path / name) for name, job in jobs.items())
    release.upgrade(DEFAULTS)
    assert [start(release, job, tmp_path) for job in jobs.values()] == [[], []]


@pytest.mark.parametrize("name", ["seed", "join"])
def test_volume_allows_a_retry_but_no_replay(
    release: FakeRelease, tmp_path: Path, name: str
) -> None:
    release.install(DEFAULTS)
    release.upgrade(SURVIVOR)
    job = step(release.hooks, name)
    assert run_container(release, job, tmp_path, exit_code=1).returncode == 1
    assert start(release, job, tmp_path)
    assert not start(release, job, tmp_path)
    assert run_container(release, job, tmp_path).returncode == 0
    assert start(release, chart.only(release.objects(), "StatefulSet"), tmp_path)

    replay = run_container(release, job, tmp_path)
    assert (replay.returncode, replay.stdout) == (1, "")
    assert "recovery.id" in replay.stderr
    assert "--set recovery.backup=,recovery.member=" in replay.stderr
    release.upgrade(f"{SURVIVOR},recovery.id=2")
    assert start(release, step(release.hooks, name), tmp_path)
    release.upgrade(SURVIVOR)
    assert run_container(release, job, tmp_path).returncode == 1


def test_new_volume_learns_the_past_recoveries(release: FakeRelease, tmp_path: Path) -> None:
    release.install(DEFAULTS)
    recover(release, SURVIVOR)
    assert start(release, chart.only(release.objects(), "StatefulSet"), tmp_path)
    assert "already run" in run_container(release, step(release.hooks, "seed"), tmp_path).stderr


def test_replayed_upgrade_is_rejected_until_it_has_a_new_id(release: FakeRelease) -> None:
    release.install(BACKUPS)
    for values in (RESTORE, f"{RESTORE},recovery.id=2"):
        recover(release, values)
        release.upgrade(values)
        release.upgrade(BACKUPS)
    for more in ("recovery.id=2", "recovery.identitySecret=a", "recovery.member=kvstore-0"):
        error = rejection(release, f"{RESTORE},{more}")
        assert "recovery.id" in error
        assert "confirmUpgrade" not in error
    release.upgrade(f"{BACKUPS},recovery.backup=monday")


def test_identity_is_the_same_in_every_version(release: FakeRelease) -> None:
    release.install(RESTORE)
    assert state(release)["recovery"] == "52b0d1dd"


def test_guard_stops_only_a_replayed_sync(release: FakeRelease, tmp_path: Path) -> None:
    guard = step(without_lookup(SURVIVOR), "guard")
    assert guard["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade"
    release.install(DEFAULTS)
    assert run_container(release, guard, tmp_path).returncode == 0
    recover(release, SURVIVOR)
    assert run_container(release, guard, tmp_path).returncode == 0
    release.upgrade(DEFAULTS)
    replay = run_container(release, guard, tmp_path)
    assert replay.returncode == 1
    assert "recovery.id" in replay.stderr


def test_argo_cd_recovers_before_it_waits_for_any_other_resource() -> None:
    """Argo CD starts a wave only once the earlier ones are healthy."""
    values = f"{ROOT},readReplicas.count=1,gateway.enabled=true,gateway.existingSecret=a"
    waves: dict[tuple[str, int], set[str]] = {}
    for each in without_lookup(f"{values},{RESTORE}"):
        annotations = each["metadata"].get("annotations", {})
        phase = annotations.get("argocd.argoproj.io/hook")
        assert bool(phase) == ("upgrade" in annotations.get("helm.sh/hook", ""))
        wave = int(annotations.get("argocd.argoproj.io/sync-wave", 0))
        waves.setdefault((phase or "Sync", wave), set()).add(each["metadata"]["name"])
    *steps, others = (waves[each] for each in sorted(waves))
    assert steps == [
        {"kvstore-recovery-guard"},
        {"kvstore-recovery"},
        {"kvstore-state", "kvstore", "kvstore-read"},
        {"kvstore-0-recovery"},
        {"kvstore-recoveries"},
        {"kvstore-1-recovery", "kvstore-2-recovery", "kvstore-read-0-recovery"},
    ]
    assert "kvstore-gateway" in others
    assert "argocd" not in str(without_lookup(values))


def test_applied_recovery_leaves_the_formation_record_alone() -> None:
    """The next ``kubectl apply`` would delete any key that this one has."""
    (data,) = [
        it["data"] for it in without_lookup(SURVIVOR) if it["metadata"]["name"] == "kvstore-state"
    ]
    assert data.keys() == {"voters", "recovery"}


def test_unrecorded_formation_is_reported(release: FakeRelease, tmp_path: Path) -> None:
    release.install("serviceAccount.create=false")
    members = chart.only(release.objects(), "StatefulSet")
    assert run_container(release, members, tmp_path).stderr == ""
    (tmp_path / "member").mkdir()
    assert "initialClusterState=existing" in run_container(release, members, tmp_path).stderr
    state(release)["formed"] = "true"
    assert run_container(release, members, tmp_path).stderr == ""


def test_member_has_no_variable_from_the_api_server(release: FakeRelease) -> None:
    release.install(f"{ROOT},readReplicas.count=1,encryption.existingSecret=a")
    assert "KeyRef" not in str([it for it in release.objects() if it["kind"] == "StatefulSet"])


def test_pod_labels_reach_every_job(release: FakeRelease) -> None:
    values = (
        f"{ROOT},{BACKUPS},readReplicas.count=1,gateway.enabled=true,gateway.existingSecret=a,"
        "podLabels.tier=1"
    )
    release.install(values)
    resources = [*release.objects()]
    for each in resources:
        each["status"] = {"readyReplicas": 3}
    for upgrade in (values, f"{values},{RESTORE}"):
        release.upgrade(upgrade)
        resources += release.hooks
    jobs = [it["spec"].get("jobTemplate", it) for it in resources if it["kind"].endswith("Job")]
    labels = [job["spec"]["template"]["metadata"]["labels"] for job in jobs]
    assert len({each["app.kubernetes.io/component"] for each in labels}) == 8
    assert {each.get("tier") for each in labels} == {"1"}


def test_recovery_of_a_cluster_with_a_quorum_needs_confirmation(release: FakeRelease) -> None:
    release.install(DEFAULTS)
    chart.only(release.objects(), "StatefulSet")["status"] = {"readyReplicas": 2}
    assert "has a quorum" in rejection(release, "recovery.member=kvstore-2")


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ("recovery.member=kvstore-3", "one of kvstore-0, kvstore-1, kvstore-2"),
        ("recovery.member=kvstore-1", "that has a volume"),
        ("recovery.member=kvstore-0,replicaCount=0", "replicaCount"),
        ("recovery.backup=a", "kvstore-backups does not exist"),
    ],
)
def test_impossible_recovery_is_rejected(release: FakeRelease, values: str, error: str) -> None:
    release.install(DEFAULTS)
    with pytest.raises(chart.HelmError, match=error):
        release.upgrade(values)
