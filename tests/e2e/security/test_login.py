"""``kvstore login`` with a password: who uses its session, and where that is sent."""

import shutil
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from kvstore.client import Client, KvError, Tls, connect
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import START_SECONDS, Foreground, kvstore
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import wait_for
from tests.e2e.versions import Versions
from tests.support.certificates import Authority

pytestmark = pytest.mark.e2e

ANONYMOUS = "user name is empty"
Run = Callable[..., str]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state" / "kvstore" / "sessions"


def commands_for(cluster: Cluster) -> Run:
    def run(line: str, code: int = 0, stdin: str = "", **variables: str) -> str:
        environ = {"KVSTORE_ENDPOINTS": ",".join(cluster.urls), **variables}
        done = kvstore(*line.split(), environ=environ, stdin=stdin.encode())
        assert done.returncode == code, done
        return (done.stdout + done.stderr).decode()

    return run


def log_in(run: Run, name: str = "ann", options: str = "") -> None:
    output = run(f"login {name} --password-stdin {options}", stdin=f"{name}-secret\n")
    assert output == f"Logged in as {name} for 12 hours\n"


def test_session_works_on_every_member_and_after_a_leader_change(
    auth_cluster: Cluster, folder: Path
) -> None:
    run = commands_for(auth_cluster)
    assert "kvstore login" in run("get a/1", 1)
    assert "check the name" in run("login ann --password-stdin", 1, "wrong")
    assert "--password-stdin" in run("login ann", 2)
    with Client(auth_cluster.urls, user="root", password="root-secret") as root:
        leader_id = root.status().leader
        (name,) = [each.name for each in root.member_list().members if leader_id == each.ID]
    (leader,) = [each for each in auth_cluster.members if each.name == name]
    log_in(run)
    (file,) = folder.iterdir()
    assert [stat.S_IMODE(each.stat().st_mode) for each in (folder, file)] == [0o700, 0o600]
    assert "ann-secret" not in file.read_text()

    leader.stop()
    run("get a/1 --command-timeout 60s")
    run("put a/1 one -m first")
    leader.start()
    leader.wait_ready(START_SECONDS)
    for url in auth_cluster.urls:
        assert "ann" in run(f"history a/1 --endpoints {url.removeprefix('http://')}")
    assert "warning" not in run("endpoint status --cluster")

    copy = file.read_bytes()
    assert run("logout") == "Logged out ann\n"
    assert ANONYMOUS in run("get a/1", 1)
    assert "Not logged in" in run("logout")
    file.write_bytes(copy)
    for line in ("get a/1", "put a/1 two", "watch a/1", "endpoint status", "status", "doctor"):
        assert "'kvstore login'" in run(line, 1), line
    file.write_text("corrupt")
    assert ANONYMOUS in run("get a/1", 1)


def test_other_credentials_win_and_a_new_login_replaces_the_old(
    auth_cluster: Cluster, folder: Path
) -> None:
    run = commands_for(auth_cluster)
    log_in(run)
    assert "User: root" in run("whoami", KVSTORE_USER="root:root-secret")
    assert "invalid auth token" in run("whoami --token other", 1)
    assert ANONYMOUS in run("whoami --user=", 1)
    assert "takes precedence" in run("login", KVSTORE_USER="root:root-secret")
    assert "User: root" in run("whoami")
    assert len(list(folder.iterdir())) == 1
    assert "--password-stdin" in run("login ann", 2, KVSTORE_USER="root:root-secret")


def test_services_and_python_never_use_a_session(auth_cluster: Cluster, tmp_path: Path) -> None:
    run = commands_for(auth_cluster)
    log_in(run, "root")
    run("put a/1 one")
    assert ANONYMOUS in run("run --prefix a/ -- true", 1)
    assert ANONYMOUS in run(f"render --prefix a/ --format json --once {tmp_path}/a.json", 1)
    assert ANONYMOUS in run("service register --name web --address 127.0.0.1:1 -- true", 1)
    with connect(auth_cluster.urls) as db, pytest.raises(KvError, match=ANONYMOUS):
        db.get("a/1")
    arguments = ["gateway", "--workers=1", f"--listen=127.0.0.1:{free_ports(1)[0]}"]
    environ = {"KVSTORE_ENDPOINTS": ",".join(auth_cluster.urls)}
    gateway = Foreground(arguments, tmp_path / "gateway.log", environ=environ, is_cold=True)
    try:
        wait_for("the gateway is rejected", lambda: ANONYMOUS in gateway.output() or None, 40.0)
    finally:
        gateway.discard()


def test_session_is_not_sent_to_other_endpoints(auth_cluster: Cluster) -> None:
    run, (first, second, _) = commands_for(auth_cluster), auth_cluster.urls
    log_in(run, "root", f"--endpoints {first}")
    assert "User: root" in run(f"whoami --endpoints {first}/")
    for others in (second, f"{first},{second}"):
        assert ANONYMOUS in run(f"whoami --endpoints {others}", 1)
    output = run(f"endpoint hashkv --cluster --endpoints {first}", 1)
    assert "your session is not sent to" in output
    assert ANONYMOUS in output


def test_session_is_bound_to_its_ca_and_needs_no_console(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    authority, other = Authority(tmp_path), Authority(tmp_path, "other")
    cert, key = authority.pair("server")
    flags = [f"--cert-file={cert}", f"--key-file={key}", "--bcrypt-cost=4", "--enable-ui=false"]
    cluster = new_cluster(size=1, flags=flags, tls=Tls(ca_file=authority.file))
    run, ca = commands_for(cluster), Path(shutil.copy(authority.file, tmp_path / "copy.pem"))
    assert "authentication is off" in run(f"login ann --cacert {ca}", 1)
    with cluster.client() as client:
        add_users(client)
    log_in(run, options=f"--cacert {authority.file}")
    assert "User: ann" in run(f"whoami --cacert {ca}")
    assert ANONYMOUS in run(f"whoami --cacert {ca} --insecure-skip-tls-verify", 1)
    ca.write_text(ca.read_text() + Path(other.file).read_text())
    assert ANONYMOUS in run(f"whoami --cacert {ca}", 1)

    variables = {"KVSTORE_CACERT": authority.file, "KVSTORE_PASSWORD": "ann-secret"}
    assert "ended your session" in run("user passwd --password-stdin", 0, "new", **variables)
    assert "run 'kvstore login' again" in run("whoami", 1, **variables)
    cluster.members[0].stop()
    assert "deleted from this machine" in run("logout", 1, **variables)
    assert "Not logged in" in run("logout", **variables)


@pytest.mark.long
def test_login_needs_one_upgraded_member_and_works_on_the_others(tmp_path: Path) -> None:
    versions = Versions(tmp_path)
    cluster, run = versions.cluster, commands_for(versions.cluster)
    try:
        cluster.start()
        with cluster.client() as client:
            add_users(client)
        assert "0.15.0 or later" in run("login ann --password-stdin", 1, "ann-secret")
        # Settling asks for the members' status, which now needs a login.
        root = Client(cluster.urls, user="root", password="root-secret")
        with root:
            root.auth_disable()
            versions.upgrade(cluster.members[2])
            root.auth_enable()
        log_in(run)
        for url in cluster.urls:
            assert "User: ann" in run(f"whoami --endpoints {url}")
        assert run(f"logout --endpoints {cluster.urls[0]}") == "Logged out ann\n"
    finally:
        cluster.close()
