"""The chart's upgrade checks, with a fake `lookup`. `make kubernetes` uses a real API server."""

import os
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import pytest

from kvstore.version import PREVIOUS_VERSION
from tests.e2e import versions
from tests.e2e.processes import read_url
from tests.support import chart, chart_upgrades
from tests.support.chart_upgrades import (
    BACKUPS,
    CLIENT_TLS,
    DEFAULTS,
    ROOT,
    UPGRADES,
    confirmed,
    rejection,
)
from tests.support.fake_release import FakeRelease, encode

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(chart.HELM is None, reason=f"needs helm: {chart.INSTALL_HINT}"),
]

GATEWAY: Final = "gateway.enabled=true"
FAKE_COMMAND: Final = """\
#!/bin/sh
[ "$1" = auth ] && exec echo "Authentication Status: $AUTH"
[ "$1" = --version ] && exec echo "kvstore $VERSION, etcd API"
echo "$@"
[ "$3" != "$FAILS" ]
"""
REAL_COMMAND: Final = f'#!/bin/sh\nexec {sys.executable} -m kvstore "$@"\n'
QUORUM_CALLS: Final = [f"upgrade status kvstore-{number}" for number in range(3)]
MEMBERS_CALL: Final = "upgrade status --before=members"
BOTH_CALL: Final = f"{MEMBERS_CALL} --before=gateways"


@pytest.fixture
def release(tmp_path: Path) -> FakeRelease:
    return FakeRelease(tmp_path)


@pytest.mark.parametrize("name", UPGRADES)
def test_upgrade_is_applied_or_rejected_with_manual_steps(release: FakeRelease, name: str) -> None:
    chart_upgrades.check_upgrade(release, UPGRADES[name])


def install_release(release: FakeRelease, version: str, settings: str = DEFAULTS) -> None:
    """Install the objects that the chart of another release would."""
    release.install(f"image.tag={version},{settings}")
    for each in release.objects():
        each["metadata"].setdefault("labels", {})["app.kubernetes.io/version"] = version


@pytest.mark.parametrize("image", ["", "image.tag=latest,", f"image.digest=sha256:{'1' * 64},"])
def test_unsupported_release_is_upgraded_only_after_a_stop(
    release: FakeRelease, image: str
) -> None:
    install_release(release, "0.9.0", image + DEFAULTS)
    chart_upgrades.check_upgrade_after_a_stop(release)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (DEFAULTS, f"image.tag={PREVIOUS_VERSION}"),
        (DEFAULTS, "image.tag=0.9.0"),
        (chart_upgrades.ONE, chart_upgrades.ONE),
    ],
    ids=["through the previous release", "same image", "only member"],
)
def test_unsupported_release_may_change_unless_it_meets_this_one(
    release: FakeRelease, before: str, after: str
) -> None:
    install_release(release, "0.9.0", before)
    release.upgrade(after)


def test_previous_release_rolls_forward_and_back_but_no_further(release: FakeRelease) -> None:
    install_release(release, PREVIOUS_VERSION)
    release.upgrade(DEFAULTS)
    assert "0.9.0 cannot run beside" in rejection(release, "image.tag=v0.9.0-1")
    release.upgrade(f"image.tag={PREVIOUS_VERSION}")


@pytest.mark.parametrize("version", ["0.8.0", PREVIOUS_VERSION])
def test_recovery_needs_a_supported_chart(release: FakeRelease, version: str) -> None:
    install_release(release, version, BACKUPS)
    release.others.append({"kind": "PersistentVolumeClaim", "metadata": {"name": "data-kvstore-0"}})
    restore = f"{BACKUPS},recovery.backup=a.backup"
    if version == PREVIOUS_VERSION:
        release.upgrade(restore)
    else:
        assert "the release has chart 0.8.0" in rejection(release, restore)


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


def upgrade_checks(release: FakeRelease) -> list[dict[str, Any]]:
    return [each for each in release.hooks if each["metadata"]["name"] == "kvstore-upgrade-check"]


def test_upgrade_check_connects_with_the_running_settings(release: FakeRelease) -> None:
    release.install(f"{ROOT},{CLIENT_TLS}")
    set_ready(release, 3)
    release.upgrade(f"{ROOT},replicaCount=5,containerPorts.client=2390,image.tag=next")
    (job,) = upgrade_checks(release)
    assert job["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade"
    env, pod = chart.member_env(job), job["spec"]["template"]["spec"]
    assert env["KVSTORE_ENDPOINTS"].split(",") == [
        f"https://kvstore-{number}.kvstore-headless.kvstore.svc.cluster.local:2379"
        for number in range(3)
    ]
    assert env["KVSTORE_CACERT"] == "/etc/kvstore/client/ca.crt"
    assert env["KVSTORE_USER"] == "root"
    assert pod["volumes"][1]["secret"]["secretName"] == "clients"
    assert pod["containers"][0]["image"] == "kvstore:next"


@pytest.mark.parametrize(
    ("before", "ready", "after"),
    [
        pytest.param(DEFAULTS, 2, "logLevel=debug", id="confirmed repair"),
        pytest.param(ROOT, 3, f"{ROOT}er", id="new password"),
        pytest.param(DEFAULTS, 3, "replicaCount=2", id="no quorum to protect"),
    ],
)
def test_upgrade_check_is_omitted_where_it_cannot_pass(
    release: FakeRelease, before: str, ready: int, after: str
) -> None:
    release.install(before)
    set_ready(release, ready)
    release.upgrade(confirmed(after, rejection(release, after)))
    assert upgrade_checks(release) == []


def run_upgrade_check(
    release: FakeRelease, directory: Path, script: str = FAKE_COMMAND, /, **variables: str
) -> subprocess.CompletedProcess[str]:
    """Run the job's script, with ``script`` as kvstore."""
    (job,) = upgrade_checks(release)
    (container,) = job["spec"]["template"]["spec"]["containers"]
    program = directory / "kvstore"
    program.write_text(script)
    program.chmod(0o755)
    env = {"PATH": f"{directory}:{os.defpath}", **chart.member_env(job), **variables}
    env = {name: value for name, value in env.items() if value is not None}
    command = [*container["command"], *container["args"]]
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False)


def test_upgrade_check_asks_whether_each_member_can_stop(
    release: FakeRelease, tmp_path: Path
) -> None:
    release.install(DEFAULTS)
    set_ready(release, 3)
    release.upgrade("logLevel=debug")

    def run(**variables: str) -> tuple[int, list[str]]:
        result = run_upgrade_check(release, tmp_path, **variables)
        return result.returncode, result.stdout.splitlines()

    assert run() == (0, QUORUM_CALLS)
    assert run(FAILS="kvstore-1") == (1, QUORUM_CALLS[:2])
    code, (note,) = run(AUTH="true")
    assert (code, note.startswith("Only the readiness probes")) == (0, True)


@pytest.mark.parametrize(
    ("before", "ready", "after", "calls"),
    [
        pytest.param(DEFAULTS, 3, DEFAULTS, [*QUORUM_CALLS, MEMBERS_CALL], id="members"),
        pytest.param(DEFAULTS, 3, GATEWAY, [*QUORUM_CALLS, MEMBERS_CALL], id="first gateways"),
        pytest.param(GATEWAY, 3, GATEWAY, [*QUORUM_CALLS, BOTH_CALL], id="gateways"),
        pytest.param(chart_upgrades.ONE, 1, chart_upgrades.ONE, [MEMBERS_CALL], id="only member"),
        pytest.param(DEFAULTS, 3, "replicaCount=0", [MEMBERS_CALL], id="with a stop"),
        pytest.param(DEFAULTS, 3, f"image.tag={PREVIOUS_VERSION}", QUORUM_CALLS, id="same image"),
        pytest.param(
            DEFAULTS, 3, "upgrade=null", [*QUORUM_CALLS, MEMBERS_CALL], id="reused values"
        ),
    ],
)
def test_upgrade_checks_each_step_that_leaves_the_previous_release(
    release: FakeRelease, tmp_path: Path, before: str, ready: int, after: str, calls: list[str]
) -> None:
    install_release(release, PREVIOUS_VERSION, before)
    set_ready(release, ready)
    release.upgrade(after)
    result = run_upgrade_check(release, tmp_path)
    assert (result.returncode, result.stdout.splitlines()) == (0, calls)


def test_affected_item_stops_the_upgrade(release: FakeRelease, tmp_path: Path) -> None:
    install_release(release, PREVIOUS_VERSION, GATEWAY)
    set_ready(release, 3)
    release.upgrade(GATEWAY)
    result = run_upgrade_check(release, tmp_path, FAILS="--before=members")
    assert (result.returncode, result.stdout.splitlines()[-1]) == (1, BOTH_CALL)
    assert "--set 'upgrade.accept={ID,ID}'" in result.stderr

    # An image that only seems new has no such check.
    result = run_upgrade_check(release, tmp_path, VERSION=PREVIOUS_VERSION)
    assert (result.returncode, result.stdout.splitlines()) == (0, QUORUM_CALLS)


@pytest.mark.timeout(300)
def test_item_of_a_real_cluster_stops_the_upgrade_until_it_is_accepted(tmp_path: Path) -> None:
    def check(settings: str) -> subprocess.CompletedProcess[str]:
        release = FakeRelease(Path(tempfile.mkdtemp(dir=tmp_path)))
        install_release(release, PREVIOUS_VERSION)
        set_ready(release, 3)
        release.upgrade(settings)
        # These members have other names than the chart's, so the quorum check is skipped.
        variables = {"KVSTORE_ENDPOINTS": ",".join(cluster.urls), "MEMBERS": ""}
        return run_upgrade_check(release, tmp_path, REAL_COMMAND, **variables)

    with closing(versions.Versions(tmp_path).cluster) as cluster:
        cluster.start()
        for prefix, text in (("base/", "db: {host: a}"), ("prod/", "db:\nport: 80")):
            (file := tmp_path / "layer.yaml").write_text(text)
            versions.run(cluster.members[0], "apply", "--yes", f"--prefix={prefix}", str(file))
        read_url(f"{cluster.urls[0]}/v1/config?prefix=base/&prefix=prod/&format=json")
        result = check(DEFAULTS)
        assert result.returncode == 1
        assert "bare-section:base/+prod/" in result.stdout
        assert "--set 'upgrade.accept={ID,ID}'" in result.stderr
        assert check("upgrade.accept={bare-section:base/+prod/}").returncode == 1
        result = check("upgrade.accept={bare-section:base/+prod/,undefined-service}")
        assert result.returncode == 0, result.stdout + result.stderr


def test_accepted_items_reach_the_check(release: FakeRelease, tmp_path: Path) -> None:
    install_release(release, PREVIOUS_VERSION)
    set_ready(release, 3)
    release.upgrade("upgrade.accept={kind,no-credentials,kind:a b/*}")
    accepted = "--accept=kind --accept=kind:a b/*"
    assert run_upgrade_check(release, tmp_path).stdout.endswith(f"{MEMBERS_CALL} {accepted}\n")


@pytest.mark.parametrize(("accept", "code"), [("other", 1), ("no-credentials", 0)])
def test_items_that_the_job_cannot_read_must_be_accepted(
    release: FakeRelease, tmp_path: Path, accept: str, code: int
) -> None:
    install_release(release, PREVIOUS_VERSION, ROOT)
    set_ready(release, 3)
    new_password = f"{ROOT}er,upgrade.accept={{{accept}}}"
    release.upgrade(confirmed(new_password, rejection(release, new_password)))
    result = run_upgrade_check(release, tmp_path, AUTH="true")
    assert result.returncode == code
    assert ("upgrade.accept={no-credentials}" in result.stderr) == bool(code)


@pytest.mark.parametrize(("ready", "settings"), [(0, DEFAULTS), (3, "recovery.backup=a.backup")])
def test_items_do_not_stop_a_repair_or_a_recovery(
    release: FakeRelease, ready: int, settings: str
) -> None:
    install_release(release, PREVIOUS_VERSION, BACKUPS)
    release.others.append({"kind": "PersistentVolumeClaim", "metadata": {"name": "data-kvstore-0"}})
    set_ready(release, ready)
    release.upgrade(f"{BACKUPS},{settings}")
    assert upgrade_checks(release) == []


def test_removing_members_keeps_the_confirmation_of_a_scale_down(release: FakeRelease) -> None:
    release.install("replicaCount=5")
    set_ready(release, 5)
    shrink = confirmed(DEFAULTS, rejection(release, DEFAULTS))
    set_ready(release, 3)
    release.upgrade(shrink)


@pytest.mark.parametrize(("count", "order"), [(3, "Right after it"), (2, "BEFORE the upgrade")])
def test_scale_down_stops_pods_first_only_if_a_majority_remains(
    release: FakeRelease, count: int, order: str
) -> None:
    release.install("replicaCount=4")
    assert order in rejection(release, f"replicaCount={count}")


def test_backup_has_a_deadline_even_with_values_of_an_earlier_chart(release: FakeRelease) -> None:
    release.install(f"{BACKUPS},disasterRecovery.cronjob.activeDeadlineSeconds=null")
    job = chart.only(release.objects(), "CronJob")["spec"]["jobTemplate"]
    assert job["spec"]["activeDeadlineSeconds"] == 3000
