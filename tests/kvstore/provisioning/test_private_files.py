"""``init``'s backup key, its ``.gitignore``, and its CA certificate for browsers."""

import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from kvstore.cli.init import commands
from kvstore.client.rpc.maintenance import SavedSnapshot
from kvstore.shared.http.tls.self_check import check_handshake
from kvstore.tools.authority import SERVER_NAME, Authority, certificates_in
from kvstore.types import (
    Member,
    MemberAddResponse,
    MemberListResponse,
    RangeResponse,
    ResponseHeader,
    StatusResponse,
)
from tests.support.backups import SENT
from tests.support.tools import needs

MEMBERS = ("n1=10.0.0.1", "n2=dev", "n3=[fd00::3]")


@pytest.fixture(autouse=True)
def _cluster(fake, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(commands, "BCRYPT_COST", 4)
    monkeypatch.chdir(tmp_path)

    def save_snapshot(_, write, **__):
        write(SENT)
        return SavedSnapshot(len(SENT), "", "")

    monkeypatch.setattr(fake, "save_snapshot", save_snapshot, raising=False)
    fake.responses["get"] = RangeResponse(ResponseHeader(0xAB, 1, 3, 1))
    fake.responses["status"] = StatusResponse(isEncrypted=True)
    fake.responses["member_list"] = MemberListResponse(members=[Member(1, "n1")])
    fake.responses["member_add"] = MemberAddResponse(member=Member(4))


def succeed(run, line: str) -> str:
    code, out, err = run(*line.split())
    assert code == 0, err
    return str(out.decode())


def init(run, directory: str = "prod", options: str = "") -> str:
    return succeed(run, f"init {directory} {' '.join(MEMBERS)} {options}")


def test_backups_and_restores_use_the_clusters_key(run) -> None:
    init(run, options="--encrypt")
    succeed(run, "init client prod job")
    succeed(run, "backup --to kept --config prod/clients/job/client.yaml")
    succeed(run, "snapshot save saved --config prod/admin.yaml")
    assert list(Path().rglob("backup.key")) == [Path("prod/backup.key")]
    init(run, "moved", "--from prod")
    shutil.rmtree("prod")
    assert Path("moved/clients/job/backup.pub").exists()
    for file in (*Path("kept").iterdir(), Path("saved")):
        assert file.read_bytes().startswith(b"age-encryption.org/")
        assert "is DIR/backup.key" in run("snapshot", "status", str(file))[2]
        assert run("snapshot", "status", str(file), "--config=moved/admin.yaml")[::2] == (0, "")
        succeed(run, f"recover --from-backup {file} --config-file moved/n1/kvstore.yaml --yes")


def test_own_key_and_plaintext_override_the_clusters_key(run) -> None:
    init(run, options="--encrypt")
    init(run, "other", "--encrypt")
    own = Path("other/backup.pub").read_text()
    succeed(run, f"snapshot save own --config prod/admin.yaml --encrypt-to {own}")
    assert "no matching key" in run("snapshot", "status", "own", "--config=prod/admin.yaml")[2]
    succeed(run, "snapshot status own --config prod/admin.yaml --identity other/backup.key")
    succeed(run, "snapshot save plain --config prod/admin.yaml --plaintext")
    assert Path("plain").read_bytes() == SENT
    assert "only one of" in run("snapshot", "save", "a", "--plaintext", f"--encrypt-to={own}")[2]


def test_invalid_key_file_never_means_plaintext(run) -> None:
    init(run, options="--encrypt")
    Path("prod/backup.pub").write_text("")
    code, _, err = run("snapshot", "save", "saved", "--config=prod/admin.yaml")
    assert (code != 0, Path("saved").exists()) == (True, False)
    assert "backup.pub: invalid recipient" in err


def test_only_an_encrypted_cluster_gets_a_key(run) -> None:
    init(run)
    succeed(run, "init client prod job")
    assert not list(Path().rglob("backup.*"))
    init(run, "moved", "--from prod --encrypt")
    public_key = Path("moved/backup.pub").read_text()
    assert Path("moved/clients/job/backup.pub").read_text() == public_key


@needs("git")
@pytest.mark.parametrize("directory", ["prod", "."])
def test_git_sees_the_users_files_but_not_the_clusters(run, directory: str) -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    Path(".gitignore").write_text("*.log")
    for name in ("notes.txt", "a.log"):
        Path(name).touch()
    init(run, directory, "--encrypt")
    for command in (
        "member {} n4=10.0.0.4",
        "client {} job",
        "rotate-ca {}",
        "revoke {} n3 --force",
    ):
        succeed(run, f"init {command.format(directory)}")
    listing = ["git", "ls-files", "--others", "--exclude-standard"]
    assert subprocess.check_output(listing, text=True).split() == [".gitignore", "notes.txt"]


def browser_accepts(certificate: str, host: str) -> bool:
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(certificate)
    browser = ssl.create_default_context(cafile="prod/browser-ca.pem")
    return not check_handshake(server, browser, host)


def test_browsers_trust_the_members_and_no_other_site(run) -> None:
    init(run, options="--tls-san=*.kv.example.com,a.kv.example.com,example.org,b.example.org")
    for host in ("10.0.0.1", "localhost", "::1", "any.kv.example.com", "b.example.org"):
        assert browser_accepts("prod/n1/server.pem", host)
    assert browser_accepts("prod/n2/server.pem", "dev")
    assert browser_accepts("prod/n3/server.pem", "fd00::3")
    authority = Authority.load(Path("prod"))
    for host in ("www.example.com", "bank.dev", "10.0.0.2", "fd00::4"):
        Path("site.pem").write_bytes(authority.issue(SERVER_NAME, [host], 1))
        assert not browser_accepts("site.pem", host)


def test_browser_certificate_follows_new_names_and_a_new_ca(run) -> None:
    init(run)
    assert "browser-ca.pem" not in succeed(run, "init renew prod")
    assert "Updated prod/browser-ca.pem" in succeed(run, "init member prod n4=10.0.0.4")
    succeed(run, "init renew prod --tls-san kv.example.com")
    for step, count in (("trust", 2), ("issue", 2), ("finish", 1)):
        succeed(run, f"init rotate-ca prod {step} --force")
        assert len(certificates_in(Path("prod/browser-ca.pem"))) == count
        assert browser_accepts("prod/n4/server.pem", "kv.example.com")


def test_renewal_adds_and_names_the_files_that_an_older_folder_lacks(run):
    succeed(run, "init prod n1=10.0.0.1")
    ignore = Path("prod/.gitignore")
    expected = ignore.read_text()
    ignore.unlink()
    Path("prod/browser-ca.pem").unlink()
    output = succeed(run, "init renew prod")
    assert "Wrote prod/.gitignore" in output
    assert "Wrote prod/browser-ca.pem" in output
    assert ignore.read_text() == expected
    ignore.write_text(f"{expected}!*\n")
    assert ".gitignore" not in succeed(run, "init renew prod")
    assert ignore.read_text() == f"{expected}!*\n"
