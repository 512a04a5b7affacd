"""Follows the chart's README on a real kubelet. The tests of a class share a release, in order.

pytest does not collect a file of this name by default, so only ``make test-kubernetes`` runs it.
"""

import json
import os
import re
import secrets
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION
from tests.kubelet import faults
from tests.kubelet.release import (
    MEMBERS,
    PASSWORD,
    PREVIOUS_SOURCE,
    PROGRAMS,
    TIMEOUT,
    CommandError,
    Release,
    eventually,
)
from tests.support import chart

pytestmark = pytest.mark.timeout(1200)

SMALL: Final = (
    "resources.requests.cpu=100m,resources.requests.memory=128Mi,gateway.resources.requests.cpu=50m"
)
"""The default requests of three members and two gateways fill a node with two cores."""
SECURE: Final = (
    f"{SMALL},auth.rbac.create=true,auth.rbac.rootPassword={PASSWORD},"
    "auth.client.secureTransport=true,auth.client.existingSecret=kvstore-tls,"
    "auth.peer.secureTransport=true,auth.peer.existingSecret=kvstore-tls,"
    "auth.peer.enableAuthentication=true,encryption.existingSecret=kvstore-keys,"
    "gateway.enabled=true,gateway.existingSecret=kvstore-gateway,gateway.dnsZone=kv.internal"
)
MEMBER_UIDS: Final = f"kubectl get pods {MEMBERS} -o jsonpath={{.items[*].metadata.uid}}"


@pytest.fixture(scope="class")
def release(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Release]:
    """A namespace at the ``restricted`` Pod Security level, with the Secrets for ``SECURE``."""
    kubeconfig = Path(os.environ["TEST_KUBECONFIG"])
    release = Release(kubeconfig, os.environ["TEST_IMAGE"], tmp_path_factory.mktemp("release"))
    namespace = f"namespace {release.namespace}"
    release.run(f"kubectl create {namespace}")
    release.run(f"kubectl label {namespace} pod-security.kubernetes.io/enforce=restricted")
    release.issue_certificate()
    release.secret("kvstore-gateway", {"password": PASSWORD})
    release.secret("kvstore-keys", {"encryption.key": secrets.token_hex(32)})
    yield release
    with suppress(CommandError):
        sys.stdout.write(release.run("kubectl get pods,pvc"))
        logs = "kubectl logs --prefix --ignore-errors --tail=40 -l app.kubernetes.io/instance"
        sys.stdout.write(release.run(logs))
        sys.stdout.write(release.run("kubectl logs --prefix --ignore-errors --tail=40 -l app=web"))
    release.run(f"kubectl delete {namespace}")


def deploy_recipe(release: Release, name: str) -> None:
    """Deploy a recipe with the test's images, program, namespace and limits."""
    text = (chart.DEPLOY / "services" / name).read_text("utf-8")
    text = re.sub(r"image: \S+", f"image: {release.image}", text)
    text = text.replace("--ready-timeout=2m", "--ready-timeout=30s")
    recipe, *services = chart.resources_of(
        text.replace("kvstore.svc.cluster.local", release.domain)
    )
    web = recipe["spec"]["template"]["spec"]["containers"][0]
    web["args" if "command" in web else "command"] = [*PROGRAMS, "web"]
    web["resources"]["limits"] = {"memory": "256Mi"}
    for resource in (recipe, *services):
        release.apply(resource)
    release.run(f"kubectl rollout status {TIMEOUT} deployment/web")


def web_containers(release: Release) -> list[dict[str, Any]]:
    """Return the status of each container of ``web``."""
    pods = json.loads(release.run("kubectl get pods --selector=app=web -o json"))["items"]
    return [each for pod in pods for each in pod["status"]["containerStatuses"]]


def change_greeting(release: Release, value: str, outcome: str) -> None:
    """Put a value, and wait until all replicas report this outcome and are ready again."""
    response = json.loads(release.kvstore(f"put config/web/greeting {value} -w json"))

    def has_settled() -> bool:
        instances = json.loads(release.kvstore("rollout status config/web/ -w json"))["instances"]
        current = [each for each in instances if each["revision"] >= response["header"]["revision"]]
        states = [(each["state"], each["turn"]) for each in current]
        return states == [(outcome, "")] * 3

    eventually(f"all replicas have {outcome} the value", has_settled)
    eventually("web is ready", lambda: all(each["ready"] for each in web_containers(release)))


def assert_recovered(release: Release, before: dict[str, int]) -> None:
    """Check that a recovery has created a new cluster with a higher revision, once."""
    release.wait_healthy()
    after = release.header()
    assert after["cluster_id"] != before["cluster_id"]
    assert after["revision"] > before["revision"]
    assert "before-restore" in release.run("kubectl exec kvstore-2 -- ls /var/lib/kvstore")
    release.kvstore("put recovered yes")
    release.delete_pods(MEMBERS)
    release.wait_healthy()
    assert release.kvstore("get recovered") == "recovered\nyes"


def upgrade_when_ready(release: Release, command: str) -> None:
    """Retry an upgrade while the chart reports an unready member.

    After all pods are replaced together, cached DNS can make a ready member unready for a while.
    The upgrade job detects that before the readiness probe does.
    """

    def is_accepted() -> bool:
        try:
            release.run(command)
        except CommandError as error:
            if not re.search("of 3 members are ready|cannot be reached at its peer", str(error)):
                pytest.fail(str(error))
            return False
        return True

    eventually("the chart accepts the upgrade", is_accepted)


def assert_not_recovered_again(release: Release, before: dict[str, int]) -> None:
    release.wait_healthy()
    assert release.header()["cluster_id"] == before["cluster_id"]
    assert release.kvstore("get recovered") == "recovered\nyes"


class TestDefaults:
    def test_installation_passes_helm_test(self, release: Release) -> None:
        release.install("logLevel=info")
        release.start_client("logLevel=info")
        assert release.run("helm test kvstore --logs").count("is healthy") == 3

    def test_upgrade_fails_no_write(self, release: Release) -> None:
        with release.traffic():
            release.upgrade(f"{SMALL},autoCompactionRetention=24h")

    def test_lost_pod_and_lost_volume_fail_no_write(self, release: Release) -> None:
        with release.traffic():
            release.delete_pods("kvstore-1")
            release.wait_healthy()
            release.lose_volumes("kvstore-0")
            release.wait_healthy()

    def test_scaling_up_and_down_fails_no_write(self, release: Release) -> None:
        grow, ask, shrink, list_members, remove, delete_volumes = release.documented("Scaling")
        with release.traffic():
            release.run(grow)
            release.wait_healthy(5)
            with pytest.raises(CommandError, match="upgrade rejected") as rejection:
                release.run(ask)
            (confirmation,) = set(re.findall(r"done-\w+", str(rejection.value)))
            release.run(shrink.replace("done-…", confirmation))
            with pytest.raises(CommandError, match="failed"):
                release.run("helm test kvstore")
            for member_id in re.findall(r"(\w+), \w+, kvstore-[34],", release.run(list_members)):
                release.run(remove.replace("ID", member_id))
            release.run(delete_volumes)
            release.wait_healthy()

    def test_lost_majority_is_recovered(self, release: Release) -> None:
        before = release.header()
        release.lose_volumes("kvstore-0", "kvstore-1")
        eventually("the quorum is lost", lambda: release.ready_count() == 0)
        for command in release.documented("Recovering from a lost majority"):
            release.run(command)
        assert_recovered(release, before)

    def test_rollback_after_a_recovery_stops_no_member(self, release: Release) -> None:
        before, pods = release.header(), release.run(MEMBER_UIDS)
        revision = json.loads(release.run("helm history kvstore -o json"))[-3]["revision"]
        with pytest.raises(CommandError, match="recovery-guard"):
            release.run(f"helm rollback kvstore {TIMEOUT}")
        assert "helm rollback kvstore REVISION" in release.run(
            "kubectl logs job/kvstore-recovery-guard"
        )
        release.run(f"helm rollback kvstore {revision} --wait {TIMEOUT}")
        with pytest.raises(CommandError, match="already run"):
            release.upgrade("recovery.member=kvstore-2")
        assert release.run(MEMBER_UIDS) == pods
        assert_not_recovered_again(release, before)

    def test_reinstallation_keeps_the_data(self, release: Release) -> None:
        # Helm's own --wait can fail immediately on a StatefulSet that is still terminating.
        release.run("helm uninstall kvstore")
        release.run(f"kubectl wait {TIMEOUT} --for=delete pod {MEMBERS}")
        release.install(SMALL)
        release.wait_healthy()


class TestSecure:
    def test_installation_rejects_anonymous_clients(self, release: Release) -> None:
        release.install(SECURE)
        release.start_client(SECURE)
        release.run("helm test kvstore --logs")
        release.token = release.kvstore("token create traffic --role root")
        with pytest.raises(CommandError, match="HTTP Error 401"):
            release.program("responses", f"https://kvstore.{release.domain}:2379/v1/kv/canary")

    def test_notes_keep_the_history(self, release: Release) -> None:
        (command,) = re.findall("policy set .*", release.run("helm get notes kvstore"))
        release.kvstore(command.removesuffix(" --user=root"))

    def test_sidecar_recipe_restarts_without_a_failed_request(self, release: Release) -> None:
        release.kvstore("role add web")
        release.kvstore("role grant-permission web readwrite --prefix services/web/")
        release.kvstore("role grant-permission web read --prefix config/web/")
        release.kvstore("put config/web/greeting hello")
        token = release.kvstore("token create web --role web")
        authority = Path(release.authority.file).read_text()
        release.secret("web-kvstore", {"token": token, "ca.crt": authority})
        deploy_recipe(release, "kubernetes.yaml")
        release.urls = [f"http://kvstore-gateway.{release.domain}/web/"]
        assert release.program("responses", *release.urls) == '{"greeting":"hello"}'
        with release.traffic():
            release.restart("deployment/web")

    def test_run_recipe_follows_its_configuration(self, release: Release) -> None:
        release.kvstore(
            "issuer set k8s --issuer https://kubernetes.default.svc.cluster.local "
            "--audience kvstore --keys-file /dev/stdin",
            stdin=release.run("kubectl get --raw /openid/v1/jwks"),
        )
        subject = f"system:serviceaccount:{release.namespace}:default"
        release.kvstore(f"issuer map k8s --subject {subject} --role web")
        with release.traffic():
            deploy_recipe(release, "kubernetes-run.yaml")
            release.kvstore("put config/web/greeting hi")
            eventually("all restart", lambda: release.program("responses", *release.urls) == "hi")

    def test_run_recipe_loses_no_request_to_its_service(self, release: Release) -> None:
        service = f"http://web.{release.domain}/"
        with release.traffic(service):
            change_greeting(release, "good", "applied")
        assert release.program("responses", service) == "good"

    def test_run_recipe_survives_a_value_that_hangs_the_start(self, release: Release) -> None:
        service = f"http://web.{release.domain}/"
        with release.traffic(service):
            change_greeting(release, "hang", "rejected")
        assert release.program("responses", service) == "good"
        assert [each["restartCount"] for each in web_containers(release)] == [0, 0, 0]

    def test_run_recipe_survives_a_value_that_kills_the_container(self, release: Release) -> None:
        service = f"http://web.{release.domain}/"
        with release.traffic(service):
            change_greeting(release, "huge", "rejected")
            assert release.program("responses", service) == "good"
            for container in web_containers(release):
                assert container["lastState"]["terminated"]["exitCode"] == 128 + signal.SIGKILL
            change_greeting(release, "hi", "applied")

    def test_restarts_fail_no_request(self, release: Release) -> None:
        with release.traffic():
            release.restart("deployment/kvstore-gateway")
            release.restart("statefulset/kvstore")

    def test_members_load_a_new_certificate(self, release: Release) -> None:
        certificate = release.issue_certificate()
        hosts = [f"kvstore-{number}.kvstore-headless.{release.domain}" for number in range(3)]
        eventually(
            "the members serve the certificate",
            lambda: all(release.program("certificate", host) == certificate for host in hosts),
        )

    def test_backups_can_be_enabled_with_wait(self, release: Release) -> None:
        key = Ed25519PrivateKey.generate()
        public = key.public_key().public_bytes(
            serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
        )
        private = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.OpenSSH,
            serialization.NoEncryption(),
        )
        release.secret("backup-key", {"identity": private.decode()})
        release.upgrade(
            f"disasterRecovery.enabled=true,disasterRecovery.encryptTo='{{{public.decode()}}}',"
            "disasterRecovery.cronjob.schedule=@yearly,recovery.identitySecret=backup-key"
        )
        release.run("kubectl create job first --from=cronjob/kvstore-backup")
        release.run(f"kubectl wait {TIMEOUT} --for=condition=Complete job/first")

    def test_backup_is_verified_and_restored(self, release: Release) -> None:
        show, restore, start = release.documented("Restoring a backup")
        backup = re.findall(r"kvstore-\S+\.backup\.age", release.run(show))[0]
        pods = release.run(MEMBER_UIDS)
        with pytest.raises(CommandError, match=backup):
            release.run(restore.replace("FILE", "misspelled"))
        assert release.run(MEMBER_UIDS) == pods
        release.kvstore("del canary")
        before = release.header()
        release.run(restore.replace("FILE", backup))
        # The members start although Helm gives up, which leaves the restore for --reuse-values.
        with pytest.raises(CommandError, match="UPGRADE FAILED"):
            release.run(start, "--timeout=1s")
        assert_recovered(release, before)
        eventually("web responds", lambda: release.program("responses", *release.urls) == "hi")

    def test_reused_values_do_not_restore_again(self, release: Release) -> None:
        before, pods = release.header(), release.run(MEMBER_UIDS)
        with pytest.raises(CommandError, match=r"set recovery\.id") as rejection:
            release.upgrade("logLevel=debug")
        command = re.findall("clear the values: (.*)", str(rejection.value))[0]
        upgrade_when_ready(release, command.replace("CHART", "deploy/helm"))
        assert release.run(MEMBER_UIDS) == pods
        assert_not_recovered_again(release, before)

    @pytest.mark.skipif(not faults.IS_OWN_NODE, reason="needs control of the node")
    def test_crashed_member_restarts_without_the_api_server(self, release: Release) -> None:
        status = json.loads(release.run("kubectl get pod kvstore-1 -o json"))["status"]
        with faults.api_server_outage():
            with pytest.raises(CommandError, match="refused"):
                release.run("kubectl get pods")
            faults.kill_container(status["containerStatuses"][0]["containerID"])
            eventually("the member is down", lambda: not faults.is_ready(status["podIP"]))
            eventually("the member is ready", lambda: faults.is_ready(status["podIP"]))
        release.wait_healthy()


@pytest.mark.skipif(not faults.IS_OWN_NODE, reason="needs the previous release's image")
class TestPreviousRelease:
    def versions(self, release: Release) -> set[str]:
        members = json.loads(release.kvstore("upgrade status -w json"))["members"]
        return {each["version"] for each in members}

    def test_upgrade_fails_no_write(self, release: Release) -> None:
        release.run(
            f"helm install kvstore {PREVIOUS_SOURCE}/deploy/helm --wait {TIMEOUT} --set={SECURE}",
            f"--set=image.repository=localhost/kvstore,image.tag={PREVIOUS_VERSION}",
        )
        release.start_client(SECURE)
        release.token = release.kvstore("token create traffic --role root")
        with release.traffic():
            release.upgrade("upgrade.accept={kind-of-an-earlier-upgrade}")
        assert self.versions(release) == {KVSTORE_VERSION}

    def test_rollback_fails_no_write(self, release: Release) -> None:
        with release.traffic():
            release.run(f"helm rollback kvstore 1 --wait {TIMEOUT}")
        assert self.versions(release) == {PREVIOUS_VERSION}


class TestGitOps:
    def apply(self, release: Release) -> None:
        release.run("kubectl apply -f -", stdin=release.helm("template --skip-tests", SECURE))
        release.run(f"kubectl wait {TIMEOUT} --for=condition=Complete job --all")
        release.run(f"kubectl rollout status {TIMEOUT} sts/kvstore deployment/kvstore-gateway")

    def test_second_apply_restarts_no_member(self, release: Release) -> None:
        self.apply(release)
        release.start_client(SECURE)
        pods = release.run(MEMBER_UIDS)
        self.apply(release)
        assert release.run(MEMBER_UIDS) == pods
        release.wait_healthy()

    def test_reverted_commit_does_not_recover_again(self, release: Release) -> None:
        recovery = release.helm("template --skip-tests", f"{SECURE},recovery.member=kvstore-2")
        jobs = " ".join(f"job/kvstore-{number}-recovery" for number in range(3))

        def sync(outcome: str) -> str:
            release.run("kubectl apply -f -", stdin=recovery)
            release.run(f"kubectl wait {TIMEOUT} --for=condition={outcome} {jobs}")
            log = release.run("kubectl logs job/kvstore-2-recovery")
            release.run("kubectl delete job -l app.kubernetes.io/component=recovery")
            self.apply(release)
            return log

        original = release.header()
        sync("Complete")
        release.wait_healthy()
        release.kvstore("put recovered yes")
        recovered = release.header()
        assert recovered["cluster_id"] != original["cluster_id"]
        assert "already run" in sync("Failed")
        assert_not_recovered_again(release, recovered)

    def test_empty_pods_form_no_cluster_while_the_survivor_is_away(self, release: Release) -> None:
        release.run("kubectl scale statefulset/kvstore --replicas=0")
        release.run(f"kubectl wait {TIMEOUT} --for=delete pod {MEMBERS}")
        release.run("kubectl delete pvc data-kvstore-0 data-kvstore-1")
        release.run("kubectl scale statefulset/kvstore --replicas=2")

        def have_given_up() -> bool:
            assert release.ready_count() == 0
            logs = [release.run(f"kubectl logs --previous kvstore-{number}") for number in (0, 1)]
            return all("none of the other members" in log for log in logs)

        eventually("both pods have exited", have_given_up)


class TestMemoryLimit:
    def test_full_member_rejects_writes_and_can_restart(self, release: Release) -> None:
        values = f"{SMALL},replicaCount=1,initialReplicaCount=1,resources.limits.memory=512Mi"
        release.install(values)
        release.start_client(values)
        release.program("fill")
        assert "NOSPACE" in release.kvstore("alarm list")
        assert release.run("kubectl get pod kvstore-0 -o jsonpath={..restartCount}") == "0"
        release.delete_pods("kvstore-0")
        release.wait_healthy(1)
