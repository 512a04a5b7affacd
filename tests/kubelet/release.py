"""A Helm release in its own namespace, driven only through helm and kubectl."""

import json
import os
import re
import secrets
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from kvstore.version import PREVIOUS_VERSION
from tests.e2e.processes import wait_for
from tests.support import chart
from tests.support.certificates import Authority

MEMBERS: Final = "--selector=app.kubernetes.io/component=member"
PASSWORD: Final = "example"
PREVIOUS_IMAGE: Final = f"localhost/kvstore:{PREVIOUS_VERSION}"
PREVIOUS_SOURCE: Final = chart.DEPLOY.parent / ".make/kubelet/previous"
"""The previous release's source. Like its image, it exists only for the tests' own node."""
WAIT_SECONDS: Final = 480
TIMEOUT: Final = f"--timeout={WAIT_SECONDS}s"
PROGRAMS: Final = ("python", "-c", Path(__file__).with_name("programs.py").read_text("utf-8"))


class CommandError(Exception):
    """helm or kubectl failed; the message has its output."""


def eventually(what: str, condition: Callable[[], object]) -> None:
    """Wait for a condition, whose commands may fail until then."""

    def poll() -> object:
        with suppress(CommandError):
            return condition()
        return False

    wait_for(what, poll, WAIT_SECONDS, interval=3)


class Release:
    """The release ``kvstore``, and a pod ``client`` that reaches it through its Service.

    Attributes:
        token: The credential of the traffic's writes.
        urls: The services that the traffic also reads.
    """

    def __init__(self, kubeconfig: Path, image: str, directory: Path) -> None:
        self.image = image
        self.namespace = f"kvstore-test-{secrets.token_hex(3)}"
        self.domain = f"{self.namespace}.svc.cluster.local"
        self.authority = Authority(directory)
        self.token = ""
        self.urls: list[str] = []
        repository, _, tag = image.rpartition(":")
        self._image_values = f"--set-string=image.repository={repository},image.tag={tag}"
        self._target = (f"--kubeconfig={kubeconfig}", f"--namespace={self.namespace}")
        # Variables such as HELM_KUBEAPISERVER would override the kubeconfig.
        self._variables = {"PATH": os.environ["PATH"], "HOME": str(directory)}

    def run(self, line: str, *more: str, stdin: str = "") -> str:
        """Run a helm or kubectl command in the namespace, and return its output."""
        program, *arguments = shlex.split(line)
        sys.stdout.write(f"{time.strftime('%T')} {line}\n")
        result = subprocess.run(
            [program, *self._target, *arguments, *more],
            cwd=chart.DEPLOY.parent,
            env=self._variables,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode:
            raise CommandError(f"{line}\n{result.stdout}{result.stderr}")
        return result.stdout

    def documented(self, heading: str) -> list[str]:
        """Return the commands of a section of the chart's README, without their namespace."""
        text = (chart.CHART / "README.md").read_text("utf-8")
        section = text.split(f"# {heading}\n")[1].split("\n#")[0].replace(" -n kvstore", "")
        return re.findall(r"^\$ (.*?)(?: +#.*)?$", section, re.MULTILINE)

    def helm(self, command: str, values: str) -> str:
        """Run a helm command that takes the release, the chart and values."""
        defaults = () if "--reuse-values" in command else (chart.OPEN_VALUES,)
        line = f"helm {command} kvstore deploy/helm --set={values}"
        return self.run(line, self._image_values, *defaults)

    def install(self, values: str) -> None:
        self.helm(f"install --wait --wait-for-jobs {TIMEOUT}", values)

    def upgrade(self, values: str) -> None:
        self.helm(f"upgrade --reuse-values --wait {TIMEOUT}", values)

    def restart(self, workload: str) -> None:
        self.run(f"kubectl rollout restart {workload}")
        self.run(f"kubectl rollout status {TIMEOUT} {workload}")

    def apply(self, resource: dict[str, Any]) -> None:
        self.run("kubectl apply -f -", stdin=json.dumps(resource))

    def secret(self, name: str, data: dict[str, str]) -> None:
        metadata = {"name": name}
        self.apply({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data})

    def issue_certificate(self) -> str:
        """Store and return a new certificate, with only the names that the README requires."""
        hosts = [f"*.kvstore-headless.{self.domain}", f"kvstore.{self.domain}"]
        paths = (self.authority.file, *self.authority.pair("tls", "kvstore", hosts))
        authority, certificate, key = (Path(path).read_text() for path in paths)
        self.secret("kvstore-tls", {"ca.crt": authority, "tls.crt": certificate, "tls.key": key})
        return certificate

    def start_client(self, values: str) -> None:
        """Start the pod ``client`` with the settings of the chart's test, and write a key."""
        pod = chart.only(chart.resources_of(self.helm("template", values)), "Pod")
        pod["metadata"] = {"name": "client"}
        pod["spec"] |= {"terminationGracePeriodSeconds": 0, "serviceAccountName": "default"}
        pod["spec"]["containers"][0]["args"] = ["sleep infinity"]
        self.apply(pod)
        self.run(f"kubectl wait {TIMEOUT} --for=condition=Ready pod/client")
        self.kvstore("put canary alive")

    def kvstore(self, arguments: str, stdin: str = "") -> str:
        line = f"kubectl exec -i client -- kvstore --command-timeout=30s {arguments}"
        return self.run(line, stdin=stdin).strip()

    def program(self, *arguments: str) -> str:
        """Run a function of ``programs.py`` in the pod ``client``."""
        return self.run("kubectl exec client --", *PROGRAMS, *arguments)

    def header(self) -> dict[str, Any]:
        """Return a response header, which has the cluster ID and the revision."""
        return dict(json.loads(self.kvstore("get canary -w json"))["header"])

    def ready_count(self) -> int:
        return len(re.findall("1/1 +Running", self.run(f"kubectl get pods {MEMBERS}")))

    def wait_healthy(self, count: int = 3) -> None:
        """Wait until this many members are ready and vote, and check that they have the data."""
        eventually("the members are ready", lambda: self.ready_count() == count)
        eventually("the members vote", lambda: self.kvstore("member list").count("false") == count)
        assert self.kvstore("get canary") == "canary\nalive"

    def lose_volumes(self, *pods: str) -> None:
        self.run("kubectl delete pvc --wait=false", *(f"data-{pod}" for pod in pods))
        self.delete_pods(*pods)

    def delete_pods(self, *targets: str) -> None:
        """Delete pods, by name or selector, and wait until they are gone.

        kubectl's own wait can hang if a StatefulSet has already reused the name.
        """
        get_uids = "kubectl get pods -o jsonpath={..metadata.uid}"
        old = set(self.run(get_uids, *targets).split())
        self.run("kubectl delete pod --wait=false", *targets)
        eventually("the pods are gone", lambda: old.isdisjoint(self.run(get_uids).split()))

    @contextmanager
    def traffic(self, *more_urls: str) -> Iterator[None]:
        """Fail if a request fails, or a write is lost, during the block."""
        command = ["kubectl", *self._target, "exec", "-i", "client", "--", *PROGRAMS]
        with subprocess.Popen(
            [*command, "traffic", self.token, *self.urls, *more_urls],
            env=self._variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == "started\n"
            yield
            summary, _ = process.communicate()
        sys.stdout.write(summary)
        assert process.returncode == 0, summary
