"""Tests for GitOps: the guide, the example pipelines and watching a checkout."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from kvstore.client import Client, KvError, prefix_end
from kvstore.client.settings.config_feed import BaseConfigFeed
from kvstore.client.transport.sync_bridge import run as finish
from kvstore.rollouts.api import RolloutApi
from kvstore.types import SYSTEM_PREFIX
from tests.e2e.cluster import Cluster
from tests.e2e.commands import Foreground
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import environment, wait_for

ROOT: Final = Path(__file__).resolve().parents[3]
EXAMPLES: Final = ROOT / "deploy" / "gitops"
PAGE: Final = ROOT / "docs" / "guides" / "gitops.md"
PREFIX: Final = "config/shop/"
SECONDS: Final = 60.0
CHANGES: Final = 1

Shell = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Iterator[Client]:
    """Provide a client for three nodes with no keys under the prefix."""
    with shared_cluster.client() as client:
        client.delete(PREFIX, prefix_end(PREFIX))
        yield client
        client.delete(PREFIX, prefix_end(PREFIX))


def variables(home: Path, urls: list[str]) -> dict[str, str]:
    """Return an environment with kvstore on the path, a Git identity and the endpoints."""
    names = {
        f"GIT_{role}_{what}": "ada"
        for role in ("AUTHOR", "COMMITTER")
        for what in ("NAME", "EMAIL")
    }
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    env = environment() | names | {"HOME": str(home), "PATH": path, "GIT_CONFIG_NOSYSTEM": "1"}
    return env | {"KVSTORE_ENDPOINTS": ",".join(urls)}


@pytest.fixture
def shell(tmp_path: Path, shared_cluster: Cluster) -> Shell:
    """Provide a function that runs shell lines in the repository, like a pipeline."""
    place = tmp_path / "repository"
    place.mkdir()

    def run(lines: str, code: int = 0, **more: str) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            ["sh", "-e", "-c", lines],
            cwd=place,
            env=variables(tmp_path, shared_cluster.urls) | more,
            capture_output=True,
            text=True,
            timeout=SECONDS,
            check=False,
        )
        assert done.returncode == code, f"{lines}: {done}"
        return done

    return run


def stored(client: Client) -> dict[str, str]:
    kvs = client.get(PREFIX, prefix_end(PREFIX)).kvs
    return {pair.key.decode().removeprefix(PREFIX): pair.value.decode() for pair in kvs}


START: Final = """
git init --quiet --initial-branch=main
kvstore put config/shop/port 8080
kvstore put config/shop/db/host db1
kvstore export config/shop/ config
git add .
git commit --quiet --message='As it is'
"""


@pytest.mark.long
def test_change_reaches_all_nodes_and_can_be_reverted(
    cluster: Client, shared_cluster: Cluster, shell: Shell
) -> None:
    shell(START)
    before = stored(cluster)
    shell("kvstore diff config")
    shell("echo 8081 >config/port; git rm --quiet config/db/host; git commit --quiet -am 'Change'")
    difference = shell("kvstore diff config", CHANGES).stdout
    assert difference == f"deleted {PREFIX}db/host\n-db1\nchanged {PREFIX}port\n-8080\n+8081\n"
    assert stored(cluster) == before
    assert "cannot prompt without a terminal" in shell("kvstore apply config </dev/null", 2).stderr
    applied = shell("kvstore apply --yes --prune config").stdout
    assert applied.startswith(difference)
    shell("kvstore diff config")
    for member in shared_cluster.members:
        with member.client() as client:
            assert stored(client) == {"port": "8081"}
    shell("git revert --no-edit HEAD; kvstore apply --yes --prune config")
    assert stored(cluster) == before == {"port": "8080", "db/host": "db1"}


@pytest.mark.long
def test_guide_commands_print_documented_output(
    cluster: Client, shared_cluster: Cluster, tmp_path: Path
) -> None:
    if not (ROOT / ".venv" / "bin" / "kvstore").exists():
        pytest.skip("no .venv; run `make setup`")
    text = PAGE.read_text()
    blocks = re.findall(r"^```sh\n(.*?)^```$(?:\n\n```text\n(.*?)^```$)?", text, re.M | re.S)
    assert len(blocks) == 3
    script = "echo ----\n".join(block for block, _ in blocks)
    # A reader would notice any failing line, so exit on the first failure.
    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", f". .venv/bin/activate\n{script}"],
        cwd=ROOT,
        env=variables(tmp_path, shared_cluster.urls) | {"TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert re.fullmatch(r"\. has uncommitted changes: recording commit \w+-dirty\n", done.stderr)
    revision = re.compile(r"revision \d+")
    printed = revision.sub("revision N", done.stdout).split("----\n")
    for (_, shown), actual in zip(blocks, printed, strict=True):
        assert not shown or actual == revision.sub("revision N", shown)


def test_guide_links_resolve() -> None:
    for link in re.findall(r"\]\(([^)#:]+)(?:#[^)]*)?\)", PAGE.read_text()):
        assert (PAGE.parent / link).exists(), link


@pytest.mark.long
def test_github_workflow_previews_pull_requests_and_applies_main(
    cluster: Client, shell: Shell
) -> None:
    workflow = yaml.load((EXAMPLES / "github-actions.yaml").read_text(), yaml.BaseLoader)
    assert workflow["on"] == {
        "pull_request": {"paths": ["config/**"]},
        "push": {"branches": ["main"], "paths": ["config/**"]},
    }
    jobs = {job["if"]: steps_of(job) for job in workflow["jobs"].values()}
    (show,) = jobs["github.event_name == 'pull_request'"]
    (apply,) = jobs["github.event_name == 'push'"]
    check_pipeline(cluster, shell, show, apply)


def steps_of(job: dict[str, Any]) -> list[str]:
    """Return a job's commands, checking that all of its steps are recognized."""
    first, *others = job["steps"]
    assert first == {"uses": "actions/checkout@v4"}
    return [step["run"] for step in others]


@pytest.mark.long
def test_jenkinsfile_previews_branches_and_applies_main(cluster: Client, shell: Shell) -> None:
    text = re.sub(r"^\s*//.*$", "", (EXAMPLES / "Jenkinsfile").read_text(), flags=re.MULTILINE)
    without_strings = re.sub(r"'[^'\n]*'", "", text)
    assert "'" not in without_strings
    assert without_strings.count("{") == without_strings.count("}")
    stages = re.findall(r"stage\('(\w+)'\) \{(.*?)\n {8}\}\n", text, re.DOTALL)
    assert [name for name, _ in stages] == ["Diff", "Rollout"]
    assert ["branch 'main'" in body for _, body in stages] == [False, True]
    (show, apply) = (re.findall(r"^ +sh '(.*)'$", body, re.MULTILINE)[0] for _, body in stages)
    check_pipeline(cluster, shell, show, apply)


@contextlib.contextmanager
def reporting_instance(client: Client) -> Iterator[None]:
    """Run an instance that accepts every change, and then remove the records that it leaves."""
    feed = BaseConfigFeed(client.transport, [PREFIX], instance="web")
    finish(feed.open())

    def follow() -> None:
        while view := finish(feed.next()):
            finish(feed.applied(view))

    thread = threading.Thread(target=follow)
    thread.start()
    try:
        api = RolloutApi(client.transport)
        wait_for("a report", lambda: finish(api.status(b"")).instances or None, SECONDS)
        yield
    finally:
        finish(feed.close())
        thread.join()
        client.delete(SYSTEM_PREFIX, prefix_end(SYSTEM_PREFIX))


def check_pipeline(cluster: Client, shell: Shell, show: str, apply: str) -> None:
    shell(START)
    assert shell(show).stdout == ""
    shell("echo secret >config/password; rm config/port")
    names = "added config/shop/password\ndeleted config/shop/port\n"
    assert shell(show).stdout == names
    assert stored(cluster) == {"port": "8080", "db/host": "db1"}
    shell("printf 'x' >config/100%")
    assert "write a percent sign in a key as %25" in shell(show, 1).stderr
    shell("rm config/100%")
    with reporting_instance(cluster):
        assert shell(f"{apply} --bake=0").stdout.startswith(names)
    assert stored(cluster) == {"password": "secret", "db/host": "db1"}


def test_argo_cd_hook_applies_its_config_map(cluster: Client, shell: Shell, tmp_path: Path) -> None:
    folder = EXAMPLES / "argocd"
    kustomization = yaml.safe_load((folder / "kustomization.yaml").read_text())
    (resource,) = kustomization["resources"]
    (generated,) = kustomization["configMapGenerator"]
    job = yaml.safe_load((folder / resource).read_text())
    assert job["metadata"]["annotations"]["argocd.argoproj.io/hook"] == "PostSync"
    pod = job["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    (mount,) = container["volumeMounts"]
    assert pod["volumes"] == [{"name": mount["name"], "configMap": {"name": generated["name"]}}]
    # The kubelet mounts the files as symlinks.
    mounted = tmp_path / "mounted"
    (mounted / "..data").mkdir(parents=True)
    for name in generated["files"]:
        (mounted / "..data" / name).write_bytes((folder / name).read_bytes())
        (mounted / name).symlink_to(f"..data/{name}")
    command = [part.replace(mount["mountPath"], str(mounted)) for part in container["command"]]
    with reporting_instance(cluster):
        output = shell(" ".join([*command, "--bake=0"])).stdout
    assert output.startswith("added config/shop/db/host\nadded config/shop/db/port\n")
    assert stored(cluster) == {
        "db/host": "db1", "db/port": "5432", "greeting": "Hello.\nHow are you?\n",
    }  # fmt: skip
    assert shell(" ".join(command)).stdout == "nothing to change\n"


@pytest.mark.long
def test_checkout_stays_synced_through_leader_failures_and_outage(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster()
    place = tmp_path / "checkout"
    (place / "config").mkdir(parents=True)
    (place / "config" / ".kvstore.yaml").write_text(f"prefix: {PREFIX}\n")
    known = variables(tmp_path, cluster.urls)

    def commit(port: str) -> None:
        (place / "config" / "port").write_text(f"{port}\n")
        for arguments in (("add", "."), ("commit", "--quiet", "--message", port)):
            subprocess.run(["git", "-C", place, *arguments], env=known, check=True)

    def is_stored(port: str) -> bool:
        with cluster.client() as client, contextlib.suppress(KvError):
            return stored(client) == {"port": port}
        return False

    subprocess.run(["git", "init", "--quiet", place], env=known, check=True)
    commit("1")
    watch = Foreground(
        ["apply", "--watch", "--every=1s", str(place / "config")], tmp_path / "log", environ=known
    )
    try:
        watch.wait_output(": 1 added, revision ")
        assert is_stored("1")
        cluster.leader().kill()
        commit("2")
        wait_for("the second commit", lambda: is_stored("2"), SECONDS)
        for member in cluster.members:
            member.discard()
        commit("3")
        watch.wait_output("waiting: ")
        cluster.start()
        wait_for("the third commit", lambda: is_stored("3"), SECONDS)
        # The line is printed after the write.
        lines = " changed, revision "
        wait_for("all log lines", lambda: watch.output().count(lines) == 2, SECONDS)
        assert watch.end(signal.SIGTERM) == 0
    finally:
        watch.discard()


@pytest.mark.long
def test_watch_survives_frozen_members_and_a_replaced_cluster(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster()
    place = tmp_path / "keys.yaml"
    place.write_text(f"prefix: {PREFIX}\nkeys: {{port: 1}}\n")
    arguments = ["apply", "--watch", "--uncommitted", "--every=1s", str(place)]
    watch = Foreground(arguments, tmp_path / "log", environ=variables(tmp_path, cluster.urls))
    first, second, third = cluster.members
    try:
        watch.wait_output(": 1 added, revision ", SECONDS)
        second.pause()
        third.pause()
        watch.wait_output("nothing is applied until the store is available", SECONDS)
        first.pause()
        second.resume()
        third.resume()
        watch.wait_output("resumed: ", SECONDS)
        place.write_text(f"prefix: {PREFIX}\nkeys: {{port: 2}}\n")
        watch.wait_output(": 1 changed, revision ", SECONDS)
        for member in cluster.members:
            member.discard()
            shutil.rmtree(member.node.data_dir)
        cluster.start()
        watch.wait_output("the cluster was replaced or restored", SECONDS)
        wait_for("the keys", lambda: watch.output().count(": 1 added, ") == 2, SECONDS)
        with cluster.client() as client:
            assert stored(client) == {"port": "2"}
    finally:
        watch.discard()
