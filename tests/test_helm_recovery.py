"""A release forms its cluster once, and recovers only while stopped. See also ``tests/kubelet``."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.pods import container_env
from tests.support import chart
from tests.support.chart_upgrades import BACKUPS, DEFAULTS, ROOT, rejection
from tests.support.fake_release import FakeRelease

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(chart.HELM is None, reason=f"needs helm: {chart.INSTALL_HINT}"),
]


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


def start(release: FakeRelease, workload: dict[str, Any], directory: Path) -> list[str]:
    """Run a container's script, and return the environment that ``kvstore`` gets, if it runs."""
    (container,) = workload["spec"]["template"]["spec"]["containers"]
    (directory / "kvstore").write_text("#!/bin/sh\nenv\n")
    (directory / "kvstore").chmod(0o755)
    env = container_env(container, "kvstore-0", {}) | {"PATH": f"{directory}:{os.defpath}"}
    for row in container["env"]:
        if reference := row.get("valueFrom", {}).get("configMapKeyRef"):
            env[row["name"]] = state(release).get(reference["key"], "")
    words = [*container["command"], *container["args"]]
    command = [word.replace("/var/lib/kvstore", str(directory)) for word in words]
    result = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    return result.stdout.splitlines()


def test_founder_joins_through_any_voter_once_the_cluster_has_formed(
    release: FakeRelease, tmp_path: Path
) -> None:
    release.install("initialReplicaCount=1")
    members = chart.only(release.objects(), "StatefulSet")
    assert "KVSTORE_INITIAL_CLUSTER_STATE=new" in start(release, members, tmp_path)
    state(release)["formed"] = "true"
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
        "kvstore-2-recovery": ("post-upgrade", "1"),
        "kvstore-read-0-recovery": ("post-upgrade", "1"),
    }
    assert chart.member_env(release.hooks[0])["BACKUP"] == "/backups/*a: 'b' #c"


def test_restore_from_object_storage_needs_no_backup_volume(release: FakeRelease) -> None:
    values = "disasterRecovery.destination=s3://bucket/path/,disasterRecovery.credentialsSecret=s3"
    release.install(values)
    release.upgrade(f"{values},recovery.backup=a")
    for job in release.hooks[:2]:
        pod = job["spec"]["template"]["spec"]
        assert chart.member_env(job)["BACKUP"] == "s3://bucket/path/a"
        assert pod["containers"][0]["envFrom"] == [{"secretRef": {"name": "s3"}}]
        assert [volume["name"] for volume in pod["volumes"]] == ["tmp", "data"]


def test_job_that_starts_after_its_recovery_does_nothing(
    release: FakeRelease, tmp_path: Path
) -> None:
    release.install(DEFAULTS)
    release.upgrade("recovery.member=kvstore-2")
    jobs = release.hooks
    assert [bool(start(release, job, tmp_path)) for job in jobs] == [True, True]
    release.upgrade(DEFAULTS)
    assert [start(release, job, tmp_path) for job in jobs] == [[], []]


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
