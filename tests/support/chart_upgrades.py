"""Chart upgrades and their expected outcomes, run with a fake lookup and against kube-apiserver."""

import re
from typing import Any, Final, NamedTuple, Protocol

import pytest

from kvstore.version import PREVIOUS_VERSION
from tests.support import chart

ONE: Final = "replicaCount=1,initialReplicaCount=1"
ROOT: Final = "auth.rbac.create=true,auth.rbac.rootPassword=old"
BACKUPS: Final = "disasterRecovery.enabled=true"
PEER_TLS: Final = "auth.peer.secureTransport=true,auth.peer.existingSecret=peers"
CLIENT_TLS: Final = "auth.client.secureTransport=true,auth.client.existingSecret=clients"
EVERYTHING: Final = f"{ROOT},{BACKUPS},{PEER_TLS},persistence.size=1.5Gi"
DEFAULTS: Final = "logLevel=info"


class Release(Protocol):
    """A Helm release. Settings are in the syntax of ``--set``; values are not reused."""

    def install(self, settings: str) -> None:
        """Install the chart."""

    def upgrade(self, settings: str) -> None:
        """Upgrade the release, or raise ``HelmError``."""

    def objects(self) -> list[dict[str, Any]]:
        """Return the release's objects, without hooks."""


class Upgrade(NamedTuple):
    """An upgrade from the settings ``before`` to ``after``.

    Attributes:
        error: Part of the expected error; empty if the upgrade is accepted.
        confirmable: Whether confirmUpgrade lets it proceed.
    """

    before: str
    after: str
    error: str = ""
    confirmable: bool = False


UPGRADES: Final = {
    "unchanged": Upgrade(EVERYTHING, EVERYTHING),
    "scale-up": Upgrade(DEFAULTS, "replicaCount=5"),
    "read-replicas": Upgrade("readReplicas.count=1", "readReplicas.count=2"),
    "fewer-read-replicas": Upgrade("readReplicas.count=1", DEFAULTS, "ID_OF_kvstore-read-0", True),
    "read-replica-urls": Upgrade(
        "readReplicas.count=1", f"readReplicas.count=1,{PEER_TLS}", "readReplicas.count=0"
    ),
    "pause": Upgrade(DEFAULTS, "replicaCount=0"),
    "client-tls": Upgrade(DEFAULTS, CLIENT_TLS),
    "enable-auth": Upgrade(DEFAULTS, ROOT),
    "same-size": Upgrade(DEFAULTS, "persistence.size=8192Mi"),
    "join-only": Upgrade(ONE, "initialClusterState=existing"),
    "founders": Upgrade(ONE, "replicaCount=3", "--set initialReplicaCount=1"),
    "scale-down": Upgrade("replicaCount=5", DEFAULTS, "member remove ID_OF_kvstore-4", True),
    "peer-tls-on": Upgrade(DEFAULTS, PEER_TLS, "--peer-urls=https://kvstore-0.", True),
    "peer-tls-off": Upgrade(PEER_TLS, DEFAULTS, "--peer-urls=http://kvstore-0.", True),
    "peer-port": Upgrade(DEFAULTS, "containerPorts.peer=2390", "member update", True),
    "domain": Upgrade(DEFAULTS, "clusterDomain=example.test", "member update", True),
    "peer-ca": Upgrade(PEER_TLS, f"{PEER_TLS}2", "same CA", True),
    "password": Upgrade(ROOT, f"{ROOT}er", "--user=root user passwd root", True),
    "missing-secret": Upgrade(ROOT, f"{ROOT},auth.rbac.existingSecret=a", "does not exist", True),
    "disable-auth": Upgrade(ROOT, DEFAULTS, "auth disable", True),
    "encrypt": Upgrade(DEFAULTS, "encryption.existingSecret=a"),
    "encryption-keys": Upgrade(
        "encryption.existingSecret=a", "encryption.existingSecret=b", "every key of a", True
    ),
    "encryption-off": Upgrade("encryption.existingSecret=a", DEFAULTS, "Add `none`", True),
    "larger": Upgrade(DEFAULTS, "persistence.size=16Gi", "patch pvc data-kvstore-N"),
    "smaller": Upgrade(DEFAULTS, "persistence.size=4Gi", "delete pvc data-kvstore-N"),
    "class": Upgrade(DEFAULTS, "persistence.storageClass=fast", "--cascade=orphan"),
    "claim-labels": Upgrade(DEFAULTS, "persistence.labels.a=b", "edit pvc"),
    "no-volumes": Upgrade(DEFAULTS, "persistence.enabled=false", "make-mirror"),
    "backup-volume": Upgrade(BACKUPS, f"{BACKUPS},disasterRecovery.pvc.size=1Gi", "existingClaim"),
    "rename": Upgrade(DEFAULTS, "fullnameOverride=other", "empty cluster other", True),
}


def rejection(release: Release, settings: str) -> str:
    """Return the error of an upgrade that must be rejected without changing anything."""
    before = release.objects()
    with pytest.raises(chart.HelmError, match="upgrade rejected") as caught:
        release.upgrade(settings)
    assert release.objects() == before
    return str(caught.value)


def confirmed(settings: str, error: str) -> str:
    """Add the confirmation that an error asks for."""
    (confirmation,) = re.findall(r"--set (confirmUpgrade=\S+)", error)
    return f"{settings},{confirmation}"


def check_upgrade(release: Release, upgrade: Upgrade) -> None:
    """Install and upgrade a release, and check the outcome."""
    release.install(upgrade.before)
    if not upgrade.error:
        release.upgrade(upgrade.after)
        return
    error = rejection(release, upgrade.after)
    assert upgrade.error in error
    assert ("confirmUpgrade" in error) == upgrade.confirmable
    if upgrade.confirmable:
        release.upgrade(confirmed(upgrade.after, error))


def check_upgrade_after_a_stop(release: Release) -> None:
    """Check that the advice for three members of an unsupported release works."""
    error = rejection(release, DEFAULTS)
    assert f"Go through {PREVIOUS_VERSION} first" in error
    assert "confirmUpgrade" not in error
    for count, settings in zip((0, 3), re.findall(r"--set (\S+)", error), strict=True):
        release.upgrade(settings)
        assert chart.only(release.objects(), "StatefulSet")["spec"]["replicas"] == count


def check_growth_from_one_member(release: Release) -> None:
    """Check that no pod can found a second cluster, and that a job adds the new pods."""
    release.install(ONE)
    for _ in range(2):
        release.upgrade("replicaCount=3,initialReplicaCount=1")
        objects = release.objects()
        env = chart.member_env(chart.only(objects, "StatefulSet"))
        assert re.findall(r"([\w-]+)=", env["KVSTORE_INITIAL_CLUSTER"]) == ["kvstore-0"]
        assert env["KVSTORE_INITIAL_CLUSTER_STATE"] == "existing"
        members = chart.member_env(chart.only(objects, "Job"))["MEMBERS"]
        assert re.findall(r"([\w-]+)=", members) == ["kvstore-0", "kvstore-1", "kvstore-2"]


def check_scaling_down_and_up(release: Release) -> None:
    """Check that a pause hides no scale-down, founders rejoin, and a confirmation is valid once."""
    release.install(DEFAULTS)
    release.upgrade("replicaCount=0")
    shrink = confirmed("replicaCount=1", rejection(release, "replicaCount=1"))
    release.upgrade(shrink)
    release.upgrade("replicaCount=3")
    env = chart.member_env(chart.only(release.objects(), "StatefulSet"))
    assert env["KVSTORE_INITIAL_CLUSTER_STATE"] == "existing"
    assert chart.only(release.objects(), "Job")
    assert "from 3 to 1" in rejection(release, shrink)
