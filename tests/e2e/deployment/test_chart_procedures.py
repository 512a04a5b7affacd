"""The chart's upgrades and their manual steps, with real members and the chart's own scripts."""

import shutil
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.pod_members import SECONDS, end, members_of, voters
from tests.e2e.pods import Namespace, in_namespaces
from tests.e2e.processes import wait_for
from tests.support import chart
from tests.support.chart_upgrades import DEFAULTS, ONE, ROOT, confirmed, rejection
from tests.support.fake_release import FakeRelease

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(chart.HELM is None, reason=f"needs helm: {chart.INSTALL_HINT}"),
]

CERTIFICATES: Final = "certManager.enabled=true,certManager.issuerRef.name=ca"
THREE: Final = {"kvstore-0", "kvstore-1", "kvstore-2"}


class Deployment:
    """A release with running pods, and the part of the StatefulSet controller that updates them."""

    def __init__(self, directory: Path, settings: str) -> None:
        self.release = FakeRelease(directory)
        self.release.install(settings)
        self.space = Namespace(self.release.objects(), directory)
        self.space.start()
        self.pods = self.space.members
        self._directory = directory
        self.run("put", "a", "before")

    def run(self, *arguments: str) -> str:
        return self.pods[0].execute("kvstore", *arguments)

    def member_id(self, name: str) -> str:
        return f"{int(members_of(self.pods[0])[name]['ID']):x}"

    def delete_volume(self, name: str) -> None:
        shutil.rmtree(self._directory / f"data-{name}")

    def restart(self, ordinal: int) -> None:
        self.pods[ordinal] = self.space.member(ordinal)
        self.pods[ordinal].start()
        self.pods[ordinal].wait_ready()
        self.space.route_service()

    def upgrade(self, settings: str) -> None:
        """Scale, run the join job, and replace outdated pods from the highest ordinal down."""
        self.release.upgrade(settings)
        objects = self.release.objects()
        self.space.apply(objects + self.release.hooks)
        replicas = chart.only(objects, "StatefulSet")["spec"]["replicas"]
        end(self.pods[replicas:])
        del self.pods[replicas:]
        for ordinal in range(len(self.pods), replicas):
            self.pods.append(self.space.member(ordinal))
            self.pods[-1].start()
        for name in (each["metadata"]["name"] for each in chart.jobs(objects, "join")):
            self.space.job("Job", name.removeprefix(f"{chart.RELEASE}-")).execute()
        for ordinal, pod in reversed(list(enumerate(self.pods))):
            pod.wait_ready()
            if pod.environ != self.space.member(ordinal).environ:
                pod.delete()
                self.restart(ordinal)

    def check_three_voters(self) -> None:
        assert voters(self.pods[0]) == THREE
        for pod in self.pods:
            assert pod.execute("kvstore", "get", "a") == "a\nbefore\n"


@in_namespaces
def test_one_member_grows_to_three_and_its_founder_can_lose_its_volume(tmp_path: Path) -> None:
    deployment = Deployment(tmp_path, ONE)
    deployment.upgrade("replicaCount=3,initialReplicaCount=1")
    deployment.check_three_voters()

    deployment.pods[0].delete()
    deployment.delete_volume("kvstore-0")
    deployment.restart(0)
    wait_for("the founder votes again", lambda: voters(deployment.pods[0]) == THREE, SECONDS)
    deployment.check_three_voters()
    end(deployment.pods)


@in_namespaces
@pytest.mark.release
def test_manual_steps_enable_peer_tls(tmp_path: Path) -> None:
    deployment = Deployment(tmp_path, DEFAULTS)
    tls = f"{CERTIFICATES},auth.peer.secureTransport=true"
    for name in ("kvstore-2", "kvstore-1"):
        deployment.run("member", "remove", deployment.member_id(name))
    deployment.upgrade(confirmed("replicaCount=1", rejection(deployment.release, "replicaCount=1")))
    for name in ("kvstore-2", "kvstore-1"):
        deployment.delete_volume(name)

    error = rejection(deployment.release, f"{tls},replicaCount=1")
    (flag,) = [word for word in error.split() if word.startswith("--peer-urls=")]
    deployment.run("member", "update", deployment.member_id("kvstore-0"), flag)
    deployment.upgrade(confirmed(f"{tls},replicaCount=1", error))
    deployment.upgrade(tls)
    deployment.check_three_voters()
    urls = [url for it in members_of(deployment.pods[0]).values() for url in it["peerURLs"]]
    assert [url.partition(":")[0] for url in urls] == ["https"] * 3
    end(deployment.pods)


@in_namespaces
@pytest.mark.release
def test_upgrades_enable_client_tls_and_authentication(tmp_path: Path) -> None:
    deployment = Deployment(tmp_path, DEFAULTS)
    deployment.run("user", "add", "root:forgotten")
    tls = f"{CERTIFICATES},auth.client.secureTransport=true,auth.client.enableAuthentication=true"
    deployment.upgrade(f"{tls},{ROOT}")
    deployment.check_three_voters()
    urls = [url for it in members_of(deployment.pods[0]).values() for url in it["clientURLs"]]
    assert [url.partition(":")[0] for url in urls] == ["https"] * 3

    deployment.space.secrets["kvstore-root"] = "it's $old"
    deployment.space.job("Job", "users").execute()
    with pytest.raises(AssertionError, match=r"permission denied|user name is empty"):
        deployment.run("put", "a", "anonymous")

    deployment.space.secrets["kvstore-root"] = "new"
    job = deployment.space.job("Job", "users")
    with pytest.raises(AssertionError, match=r"(?m)^Cannot log in as root"):
        job.execute()
    change = 'echo new | kvstore user passwd root --password-stdin --user="$0"'
    deployment.pods[0].execute("sh", "-c", change, "root:it's $old")
    job.execute()

    # With an empty disk, a founder now derives other IDs than those of its cluster.
    old_id = job.execute("sh", "-c", "kvstore member list | grep kvstore-1").partition(",")[0]
    deployment.pods[1].delete()
    deployment.delete_volume("kvstore-1")
    deployment.restart(1)
    wait_for(
        "the founder is replaced",
        lambda: old_id not in job.execute("kvstore", "member", "list"),
        SECONDS,
    )
    assert deployment.pods[1].execute("kvstore", "get", "a", "--user=root:new") == "a\nbefore\n"
    end(deployment.pods)
