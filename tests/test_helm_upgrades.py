"""The chart's upgrade checks, with a fake `lookup`. `make kubernetes` uses a real API server."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support import chart, chart_upgrades
from tests.support.chart_upgrades import BACKUPS, DEFAULTS, ROOT, UPGRADES, confirmed, rejection
from tests.support.fake_release import FakeRelease, encode

pytestmark = pytest.mark.skipif(chart.HELM is None, reason=f"needs helm: {chart.INSTALL_HINT}")


@pytest.fixture
def release(tmp_path: Path) -> FakeRelease:
    return FakeRelease(tmp_path)


@pytest.mark.parametrize("name", UPGRADES)
def test_upgrade_is_applied_or_rejected_with_manual_steps(release: FakeRelease, name: str) -> None:
    chart_upgrades.check_upgrade(release, UPGRADES[name])


def test_one_member_grows_to_three(release: FakeRelease) -> None:
    chart_upgrades.check_growth_from_one_member(release)


def test_scaling_down_and_up(release: FakeRelease) -> None:
    chart_upgrades.check_scaling_down_and_up(release)


def test_upgrade_enables_authentication(release: FakeRelease) -> None:
    release.install(DEFAULTS)
    release.upgrade(ROOT)
    annotations = chart.only(release.hooks, "Job")["metadata"]["annotations"]
    assert annotations["helm.sh/hook"] == "post-install,post-upgrade"


def test_password_can_move_to_another_secret(release: FakeRelease) -> None:
    release.others += [
        {"kind": "Secret", "metadata": {"name": name}, "data": {"root-password": encode(name)}}
        for name in ("old", "new")
    ]
    release.install(ROOT)
    release.upgrade("auth.rbac.create=true,auth.rbac.existingSecret=old")
    error = rejection(release, "auth.rbac.create=true,auth.rbac.existingSecret=new")
    assert "user passwd root" in error


def test_leftover_volume_blocks_scaling_up(release: FakeRelease) -> None:
    release.install(DEFAULTS)
    release.others.append({"kind": "PersistentVolumeClaim", "metadata": {"name": "data-kvstore-4"}})
    assert "delete pvc data-kvstore-4" in rejection(release, "replicaCount=5")


def test_cluster_that_never_started_can_still_bootstrap(release: FakeRelease) -> None:
    release.install("initialReplicaCount=1,image.tag=typo")
    release.upgrade("initialReplicaCount=1")
    env = chart.member_env(chart.only(release.objects(), "StatefulSet"))
    assert env["KVSTORE_INITIAL_CLUSTER_STATE"] == "new"


def set_ready(release: FakeRelease, count: int) -> None:
    chart.only(release.objects(), "StatefulSet")["status"] = {"readyReplicas": count}


def test_upgrade_while_a_member_is_down_needs_a_new_confirmation(release: FakeRelease) -> None:
    release.install(DEFAULTS)
    set_ready(release, 2)
    repair = confirmed("logLevel=debug", rejection(release, "logLevel=debug"))
    release.upgrade(repair)
    set_ready(release, 2)
    assert "Only 2 of 3 members are ready" in rejection(release, repair)
    set_ready(release, 3)
    release.upgrade(DEFAULTS)


def test_removing_members_keeps_the_confirmation_of_a_scale_down(release: FakeRelease) -> None:
    release.install("replicaCount=5")
    set_ready(release, 5)
    shrink = confirmed(DEFAULTS, rejection(release, DEFAULTS))
    set_ready(release, 3)
    release.upgrade(shrink)


def test_backup_has_a_deadline_even_with_values_of_an_earlier_chart(release: FakeRelease) -> None:
    release.install(f"{BACKUPS},disasterRecovery.cronjob.activeDeadlineSeconds=null")
    job = chart.only(release.objects(), "CronJob")["spec"]["jobTemplate"]
    assert job["spec"]["activeDeadlineSeconds"] == 3000
