"""The Ansible playbook installs, upgrades and updates machines with real systemd and sshd."""

import base64
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest
import yaml

from kvstore.version import PREVIOUS_VERSION
from tests.containers import podman
from tests.containers.base_image import FORMER_BASE_IMAGE, FORMER_SUBSTITUTE
from tests.containers.machines import (
    MEMBERS,
    WITH_ANSIBLE,
    WITH_OLDEST_ANSIBLE,
    Machines,
    build_archive,
    build_bare_image,
    build_image_with_ansible,
    build_image_with_oldest_ansible,
    current_archive,
)
from tests.containers.playbook import (
    ARCHIVE,
    DISK_SPACE,
    INSTALLATION,
    PORT_CONFLICT,
    PRIVATE_COPY,
    ROLLBACK,
    UPGRADE,
    Operator,
    changes,
    next_steps,
    restarts,
)
from tests.e2e.drills.operator import blocks
from tests.e2e.versions import PREVIOUS_RELEASE, source_of
from tests.support.tools import needs

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.release,
    pytest.mark.timeout(3600),
    needs("syft", *podman.PROGRAMS),
]

UNSUPPORTED_RELEASE: Final = "33da7cf8"
"""0.11.0, which cannot run beside this release."""
MEMBERSHIP: Final = "operations/membership.md"
REPLACEMENT: Final = "Replacing a member that lost its disk or machine"
RECOVERY: Final = "operations/recovery.md"
GATEWAYS: Final = ("n3", "n4")
ADD_GATEWAYS: Final = """cat >>inventory <<EOF
[kvstore_gateways]
n3
n4 ansible_host=10.0.0.4 ansible_user=deploy
[all:vars]
kvstore_gateway_options=--listen=0.0.0.0:8080
EOF"""
ADD_SUDO_USER: Final = (
    "useradd -m -p '*' deploy; cp -r .ssh ~deploy; chown -R deploy ~deploy; "
    "echo 'deploy ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/deploy"
)
PYTHON: Final = "$(dirname $(readlink /opt/kvstore/bin/kvstore))/python"
READ_LAYERS: Final = """
import urllib.request, kvstore
from kvstore.client.lowlevel import run
transport = kvstore.connect().transport
member, headers = transport.endpoints[0], {"Authorization": run(transport.obtain_token())}
url = f"{member.url}/v1/config?prefix=base/&prefix=own/&format=json"
urllib.request.urlopen(urllib.request.Request(url, headers=headers), context=member.context)
"""
TRAFFIC: Final = """
import os, sys, threading, urllib.error, urllib.request, kvstore

def call(host):
    try:
        return urllib.request.urlopen(f"http://{host}:8080/web/inventory", timeout=60).status
    except urllib.error.HTTPError:
        raise
    except OSError:
        return None

with kvstore.connect(timeout=120) as db:
    count = 0
    while not os.path.exists("stop"):
        db.put(f"written/{count}", "value")
        assert (call(sys.argv[1]) or call(sys.argv[2])) == 200
        count += 1
        threading.Event().wait(0.2)
print(count)
"""


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[podman.Podman]:
    if podman.problem():
        pytest.skip("needs root for Podman")
    installation = podman.Podman()
    with installation.running():
        build_bare_image(installation)
        build_image_with_ansible(installation, tmp_path_factory.mktemp("image"))
        yield installation


@pytest.fixture(scope="module")
def archive(engine: podman.Podman, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return current_archive(engine, tmp_path_factory)


@pytest.fixture(scope="class")
def operator(engine: podman.Podman, archive: Path) -> Iterator[Operator]:
    machines = Machines(engine, archive)
    try:
        machines.boot(WITH_ANSIBLE, WITH_ANSIBLE)
        yield Operator(machines)
    finally:
        machines.remove()


@contextmanager
def temporarily(operator: Operator, change: str, undo: str, on: str = "n9") -> Iterator[None]:
    operator.machines.run(change, on=on)
    try:
        yield
    finally:
        operator.machines.run(undo, on=on)


@contextmanager
def traffic(operator: Operator, *gateways: str) -> Iterator[None]:
    """Write keys and call a service through two gateways, and check that no request is lost."""
    machines = operator.machines
    machines.run(
        "export KVSTORE_CONFIG=prod/admin.yaml; rm -f stop; "
        "kvstore service register --name web --address 10.0.0.9:9000 --when-ready "
        "-- python3 -m http.server 9000 >web.log 2>&1 & echo $! >web"
    )
    for host in gateways:
        request = f"import urllib.request as r; r.urlopen('http://{host}:8080/web/inventory')"
        machines.wait(f"python3 -c {shlex.quote(request)} 2>/dev/null")
    program = shlex.join((TRAFFIC, *gateways))
    machines.run(f"KVSTORE_CONFIG=prod/admin.yaml {PYTHON} -c {program} >count 2>errors &")
    yield
    assert "Traceback" not in machines.run("touch stop; cat errors")
    machines.wait("cat errors; test -s count")
    count = int(machines.run("kill $(cat web); cat count"))
    assert count > 0
    stored = operator.kvstore("get --prefix --keys-only written/").split()
    assert set(stored) == {f"written/{number}" for number in range(count)}


def leader(operator: Operator) -> str:
    members = operator.query("upgrade status")["members"]
    return str(next(each["name"] for each in members if each["role"] == "leader"))


def assert_complete(operator: Operator) -> None:
    """Check for the members, the guard, the policy and a backup."""
    members = operator.query("upgrade status")["members"]
    assert [(each["name"], each["problem"]) for each in members] == [(it, "") for it in MEMBERS]
    for name in MEMBERS:
        operator.machines.run("grep -x KVSTORE_.*_STATE=existing /etc/default/kvstore", on=name)
        operator.machines.run(f"grep -x 'initial-cluster-state: existing' prod/{name}/kvstore.yaml")
        operator.machines.run("systemctl is-enabled kvstore", on=name)
    policy, gateway = operator.query("policy list")["policies"]
    assert base64.b64decode(gateway["prefix"]) == b"gateway/"
    assert base64.b64decode(policy["prefix"]) == b"config/"
    assert policy["keep_seconds"] == 90 * 86_400
    assert policy["quota_bytes"] == 100_000_000
    operator.machines.wait("ls /var/lib/kvstore-backup/*.backup*", on="n1")


def assert_no_temporary_files(operator: Operator) -> None:
    assert operator.type("find /tmp -name archive.tar.gz") == ""
    for name in MEMBERS:
        operator.machines.run("test ! -e /opt/kvstore-incoming", on=name)


def follow_next_steps(operator: Operator, output: str) -> None:
    """Paste the lines that a run has printed, and open its addresses."""
    *commands, job = next_steps(output)
    operator.type("test ! -e /opt/kvstore")
    assert re.search("(?m)^password: .", operator.type("\n".join(commands)))
    operator.type("KVSTORE_CONFIG=prod/clients/shop/client.yaml kvstore get config/shop/port")
    (scrape,) = yaml.safe_load(job)
    urls = [f"{scrape['scheme']}://{it}/metrics" for it in scrape["static_configs"][0]["targets"]]
    urls += re.findall(r"https://\S+/ui/", output)
    assert len(urls) == len(MEMBERS) + 1
    request = f"import urllib.request as r; [r.urlopen(url) for url in {urls}]"
    operator.type(f"SSL_CERT_FILE=prod/ca.pem python3 -c {shlex.quote(request)}")


def assert_unusable_settings_stop_the_run(operator: Operator) -> None:
    edit = "sed -i.kept '/^n2/s/$/ kvstore_address={{ansible_facts.eth1.ipv4.address}}/' inventory"
    with temporarily(operator, edit, "mv inventory.kept inventory"):
        assert "A setting of n2 cannot be evaluated" in operator.fail_without_change()
    for options, error in {
        "-e kvstore_encrypt=ture": "must be true or false",
        "-e kvstore_directory=": "kvstore_directory must not be empty",
        "-e 'kvstore_gateway_options=--listen=:80 --listen-dns=:53'": "setting --listen-dns,",
    }.items():
        assert error in operator.fail(options)


def assert_vaulted_key_stops_the_run(operator: Operator) -> None:
    """Encrypt a key that would be copied, and one that would not."""
    vault = "ansible-vault {} --vault-password-file=password prod/ca-key.pem prod/n2/peer.pem"
    operator.type("echo secret >password")
    with temporarily(operator, vault.format("encrypt"), vault.format("decrypt")):
        output = operator.fail_without_change("--vault-password-file=password")
    assert "used: n2/peer.pem is encrypted with ansible-vault. " in output


class TestInstallation:
    def test_three_commands_install_a_cluster_and_a_second_run_changes_nothing(
        self, operator: Operator
    ) -> None:
        assert len(INSTALLATION) == 3
        output = operator.type(*INSTALLATION)
        assert "checked: leader and majority" in output
        assert "No backup has been taken" not in output
        assert re.search(r"Keep /\w+/prod safe", output)
        assert "DEPRECATION" not in output
        assert "Member n2: 10.0.0.2, not encrypted at rest." in output
        assert operator.type("grep -v '^#' prod/.gitignore") == "*\n"
        follow_next_steps(operator, output)
        assert_complete(operator)
        assert_no_temporary_files(operator)
        assert_vaulted_key_stops_the_run(operator)

        # The new client's files enter the folder's history otherwise.
        operator.type("rm -r prod/clients/shop")
        before = operator.state()
        output = operator.play()
        assert changes(output) == 0
        assert re.search(
            r"List the items that the upgrade or rollback affects\] \**\nskipping", output
        )
        assert operator.state() == before


class TestEncryptedCluster:
    """The life of one cluster. Each test continues from the previous one."""

    def test_no_cluster_is_created_unless_it_is_safe(self, operator: Operator) -> None:
        operator.type(*INSTALLATION[:2], f"{ARCHIVE}/install.sh")
        assert "never created under --limit" in operator.fail_without_change("--limit n1,n2")
        with temporarily(operator, "systemctl stop ssh", "systemctl start ssh", on="n3"):
            # Ansible's earlier connection outlasts the daemon.
            output = operator.fail_without_change("-e ansible_control_path=none")
        assert "Cannot reach n3" in output
        data = "/var/lib/kvstore"
        with temporarily(operator, f"mkdir -p {data}/member", f"rm -r {data}", on="n2"):
            assert "already have a cluster's data" in operator.fail_without_change()

    def test_own_public_key_is_optional_but_must_be_valid(self, operator: Operator) -> None:
        operator.type(r"printf '[all:vars]\nkvstore_encrypt=true\n' >>inventory")
        assert "will not be encrypted" not in operator.play("--check")
        operator.type("kvstore init keyless n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3 --encrypt")
        operator.type("rm keyless/backup.*")
        assert "would be plaintext" in operator.fail_without_change("-e kvstore_directory=keyless")
        output = operator.fail_without_change("-e kvstore_backup_public_key=age1typo")
        assert "not a valid public key" in output
        operator.type('echo "kvstore_backup_public_key=$(cat .ssh/id_ed25519.pub)" >>inventory')

    def test_no_setting_is_ignored(self, operator: Operator) -> None:
        assert "Unknown setting kvstore_encrypted," in operator.fail("-e kvstore_encrypted=true")
        edit = "sed -i.kept '/^n2/s/$/ kvstore_backup_public_key=age1other/' inventory"
        with temporarily(operator, edit, "mv inventory.kept inventory"):
            assert "kvstore_backup_public_key applies to the whole cluster" in operator.fail()
        assert_unusable_settings_stop_the_run(operator)
        operator.type("kvstore init plain n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3")
        output = operator.fail_without_change("-e kvstore_directory=plain")
        assert "was created without encryption" in output

    def test_folder_must_be_outside_an_inventory_directory(self, operator: Operator) -> None:
        operator.type("mkdir hosts; cp inventory hosts")
        output = operator.fail("-i hosts -e kvstore_directory=hosts/prod")
        assert "/hosts/prod is inside the inventory directory" in output
        assert operator.type("ls hosts") == "inventory\n"
        assert "Create a cluster" in operator.play("--check -i hosts -e kvstore_directory=hosts2")

    def test_check_mode_describes_the_installation(self, operator: Operator) -> None:
        before = operator.state()
        output = operator.play("--check")
        assert "Create a cluster of n1, n2, n3" in output
        assert "Member n3: 10.0.0.3, encrypted at rest." in output
        # Not the CryptographyDeprecationWarning that Ansible itself causes.
        assert not re.search(r"\bWarning", output)
        assert operator.state() == before

    def test_interrupted_installation_is_finished_and_shows_no_secret(
        self, operator: Operator
    ) -> None:
        operator.interrupt("Give the folder its name")
        operator.interrupt("Copy the files of")
        authority = operator.type("cat prod/ca.pem")
        operator.interrupt("Wait until the members are ready")
        operator.interrupt("List the policies")
        operator.machines.reinstall("n4", WITH_ANSIBLE)
        operator.machines.run(ADD_SUDO_USER, on="n4")
        operator.type(ADD_GATEWAYS)
        output = operator.play("-vvv --diff")
        assert_complete(operator)
        assert operator.type("cat prod/ca.pem") == authority
        assert operator.type("ls -d prod*") == "prod\n"

        secrets = operator.secrets()
        assert len(secrets) == 14
        assert [secret for secret in secrets if secret in output] == []
        assert "NOT encrypted" not in output
        search = f"grep -rlsF {shlex.join(f'-e{secret}' for secret in secrets)} /tmp /var/tmp"
        for name in (*MEMBERS, "n4"):
            command = f"{search} /root /home /run/kvstore* /var/log /opt/kvstore-* || true"
            assert operator.machines.run(command, on=name) == ""
        assert operator.type(f"{search} .ansible || true") == ""
        operator.type("scp 'root@10.0.0.1:/var/lib/kvstore-backup/*.backup.age' latest")
        operator.kvstore("snapshot status latest --identity .ssh/id_ed25519")

    def test_changed_credentials_are_copied_without_a_restart(self, operator: Operator) -> None:
        edit = "echo '# edited' | tee -a /etc/kvstore*/*.yaml /etc/kvstore/encryption.key"
        operator.machines.run(edit, on="n3")
        operator.type("cp -a prod older")
        operator.kvstore("init client prod spare --cert")
        operator.kvstore("init revoke prod spare")
        operator.kvstore("init renew prod")
        operator.kvstore("token rotate gateway >prod/clients/gateway/token")
        pids = operator.pids(), operator.pids("kvstore-gateway", GATEWAYS)

        before = operator.state()
        assert "n2: copy crl.pem, server.pem, peer.pem" in operator.play("--check")
        assert operator.state() == before
        output = operator.play("-vvv --diff")
        assert [secret for secret in operator.secrets() if secret in output] == []
        assert (operator.pids(), operator.pids("kvstore-gateway", GATEWAYS)) == pids
        for name in MEMBERS:
            copied = operator.machines.run("cat /etc/kvstore/*.pem", on=name)
            assert copied == operator.type(f"cat prod/{name}/*.pem")
        for name in GATEWAYS:
            copied = operator.machines.run("cat /etc/kvstore-gateway/token", on=name)
            assert copied == operator.type("cat prod/clients/gateway/token")
        unedited = "grep -L '# edited' /etc/kvstore*/*.yaml /etc/kvstore/encryption.key || true"
        assert operator.machines.run(unedited, on="n3") == ""

    def test_encrypted_files_that_are_not_copied_leave_no_trace(self, operator: Operator) -> None:
        vault = "ansible-vault {} --vault-password-file=password prod/ca-key.pem prod/n2/peer.pem"
        history = operator.type("echo secret >password; cat prod/playbook-history.json")
        with temporarily(operator, vault.format("encrypt"), vault.format("decrypt")):
            assert changes(operator.play("--limit '!n2'")) == 0
        assert operator.type("cat prod/playbook-history.json") == history

    def test_encrypted_copy_restores_the_folder(self, operator: Operator) -> None:
        encrypt, decrypt = PRIVATE_COPY
        operator.type(
            f"export ANSIBLE_VAULT_PASSWORD_FILE=password; {encrypt}; mv prod saved; {decrypt}",
            "diff -r -x backups saved prod; rm -r saved",
        )

    def test_address_of_an_existing_member_is_not_ignored_silently(
        self, operator: Operator
    ) -> None:
        edit = (
            "sed -i.kept -e '/^n1 /s/$/ kvstore_address={{ansible_host}}:2379/' "
            "-e '/^n2 /s/$/ kvstore_address=10.0.0.22/' inventory"
        )
        with temporarily(operator, edit, "mv inventory.kept inventory"):
            output = operator.play("--check")
        assert re.findall(r"Warning: (\w+)'s kvstore_address", output) == ["n2"]

    def test_program_on_the_metrics_port_does_not_pass_for_a_gateway(
        self, operator: Operator
    ) -> None:
        start = (
            "systemctl stop kvstore-gateway; mkdir site; touch site/readyz; "
            "systemd-run --unit=exporter python3 -m http.server --directory=$PWD/site 9100"
        )
        with temporarily(operator, start, "systemctl stop exporter", on="n4"):
            operator.machines.wait(": </dev/tcp/127.0.0.1/9100", on="n4")
            output = operator.fail("--limit n4")
            assert "cannot listen on 127.0.0.1:9100, because python3" in output
            for line in PORT_CONFLICT[1].splitlines()[1:-1]:
                assert f"'{line}'" in output
            operator.machines.run("\n".join(PORT_CONFLICT), on="n4")
            operator.play("--limit n4")
            operator.machines.run(": </dev/tcp/127.0.0.1/8080", on="n4")

    def test_wrong_folder_changes_nothing(self, operator: Operator) -> None:
        assert "is missing" in operator.fail_without_change("-e kvstore_directory=absent")
        operator.type("test ! -e absent; kvstore init other n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3")
        for folder in ("other", "older"):
            output = operator.fail_without_change(f"-e kvstore_directory={folder}")
            assert "is an older copy, or belongs to another cluster" in output
        token = "clients/gateway/token"
        with temporarily(
            operator,
            f"cp prod/{token} kept; cp older/{token} prod/{token}",
            f"mv kept prod/{token}",
        ):
            assert f"{token} (on n3)" in operator.fail_without_change("--limit n1")

    @pytest.mark.parametrize("name", ["gateway", "backup"])
    def test_unchanged_token_that_stopped_working_is_reported(
        self, operator: Operator, name: str
    ) -> None:
        is_lost = name == "backup"
        operator.kvstore(f"token revoke {name}" if is_lost else f"token rotate {name} --overlap=0")
        output = operator.fail_without_change()
        assert f"clients/{name} does not work" in output
        advice = re.search(r"'kvstore (token rotate .*?)'.*? with '(create .*?)'", output)
        assert advice, output
        operator.kvstore(advice[1].replace("rotate", advice[2]) if is_lost else advice[1])
        operator.play()
        copy = f"KVSTORE_CONFIG=/etc/kvstore-{name}/client.yaml /opt/kvstore/bin/kvstore"
        operator.machines.run(f"{copy} get services/", on="n1" if is_lost else "n3")

    def test_service_that_cannot_use_the_cluster_is_reported(self, operator: Operator) -> None:
        settings = "/etc/kvstore-gateway/client.yaml"
        edit = f"sed -i.kept s/:2379/:2377/g {settings}"
        with temporarily(operator, edit, f"mv {settings}.kept {settings}", on="n4"):
            assert "kvstore-gateway on n4 cannot use the cluster" in operator.fail("--limit n4")

        role = "KVSTORE_CONFIG=prod/admin.yaml kvstore role"
        grants = ("--prefix ''", "__kvstore/backup")
        revoke = "; ".join(f"{role} revoke-permission backup {each}" for each in grants)
        grant = "; ".join(f"{role} grant-permission backup read {each}" for each in grants)
        with temporarily(operator, revoke, grant):
            assert "kvstore-backup on n1 cannot use the cluster" in operator.fail("--limit n1")

    def test_unreachable_machine_can_be_excluded(self, operator: Operator) -> None:
        with temporarily(operator, "systemctl stop ssh", "systemctl start ssh", on="n2"):
            assert "--limit '!n2'" in operator.fail("-e ansible_control_path=none")
            assert changes(operator.play("-e ansible_control_path=none --limit '!n2'")) == 0

    def test_hung_machine_does_not_block_the_run(self, operator: Operator) -> None:
        # A read from a pipe without a writer blocks, like one from a hung disk.
        pipe = "/etc/default/kvstore-gateway"
        release = f"mv {pipe} pipe; : 3<>pipe; rm pipe"
        with temporarily(operator, f"mkfifo {pipe}", release, on="n2"):
            assert "Cannot reach n2" in operator.fail("--limit n2")
            assert "Nothing needs to change" in operator.play("--check --limit '!n2'")

    def test_broken_or_plaintext_backups_are_reported(self, operator: Operator) -> None:
        folder = "/etc/systemd/system/kvstore-backup.service.d"
        reload = "systemctl daemon-reload; systemctl stop kvstore-backup"
        broken = r"[Service]\nExecStart=\nExecStart=/bin/false\n"
        edit = f"mkdir {folder}; printf '{broken}' >{folder}/broken.conf; {reload}"
        with temporarily(operator, edit, f"rm -r {folder}; {reload}", on="n1"):
            assert "the backup service on n1 has stopped" in operator.fail("--limit n1")

        settings = "/etc/default/kvstore-backup"
        options = "BACKUP_OPTIONS=--listen-metrics-urls http://10.0.0.1:9380"
        edit = f"cp -p {settings} kept; echo {options} >>{settings}"
        undo = f"mv kept {settings}; systemctl restart kvstore-backup"
        with temporarily(operator, edit, undo, on="n1"):
            assert "n1: the hourly backups are NOT encrypted" in operator.play("--limit n1")

        key = "/etc/kvstore-backup/backup.pub"
        edit = f"cp -p {settings} kept; mv {key} .; sed -i 's/--encrypt-to.*/--keep=5/' {settings}"
        with temporarily(operator, edit, f"mv kept {settings}; mv backup.pub {key}", on="n1"):
            assert "kvstore-backup on n1 has no key" in operator.fail_without_change()

    def test_changed_inventory_changes_no_membership(self, operator: Operator) -> None:
        for edit in ("/^n2/d", "1a n4"):
            with temporarily(
                operator, f"sed -i.kept '{edit}' inventory", "mv inventory.kept inventory"
            ):
                assert "membership.md#changing-the-members" in operator.fail_without_change()

    def test_failed_checks_prevent_a_restart(self, operator: Operator) -> None:
        previous, pids = operator.installed_release("n1"), operator.pids()
        operator.type(f"cp {ARCHIVE}.tar.gz OLD_ARCHIVE")
        operator.rebuild("29990101000000")
        operator.type(UPGRADE[0])
        with temporarily(operator, "touch prod/backups", "rm prod/backups"):
            assert "no member was upgraded" in operator.fail_without_change()

        settings = "/etc/kvstore/kvstore.yaml"
        with temporarily(
            operator, f"echo 'mistake: 1' >>{settings}", f"sed -i /^mistake/d {settings}", on="n1"
        ):
            output = operator.fail("--limit n1,n4")
        assert "'Run the dry run' failed for n1" in output
        assert "mistake" in output
        assert operator.installed_release("n1") == previous
        assert operator.installed_release("n4") == previous
        assert operator.pids() == pids

        with temporarily(operator, "systemctl stop kvstore", "systemctl start kvstore", on="n3"):
            # The first to be checked is the one that is not the leader.
            assert re.search("Do not stop n[12]", operator.fail("--limit n1,n2 --forks 50"))
        assert [operator.installed_release(name) for name in ("n1", "n2")] == [previous] * 2
        assert operator.pids()[:2] == pids[:2]

    def test_full_disk_error_states_what_an_upgrade_needs(self, operator: Operator) -> None:
        previous, pids = operator.installed_release("n3"), operator.pids()
        unpacked = int(operator.type(f"du -sB1 {ARCHIVE} | cut -f1"))
        small = (
            "mount --bind /opt/kvstore /mnt; mount -t tmpfs -o size={}m small /opt; "
            "cp -a /mnt /opt/kvstore"
        )
        # These have room for the installed release, and for one or two of the three copies.
        for megabytes in (300, 500):
            with temporarily(operator, small.format(megabytes), "umount -l /opt /mnt", on="n3"):
                error = operator.fail("--limit n3").rpartition("fatal:")[2]
                assert operator.installed_release("n3") == previous
            assert 1 <= error.count("No space left on device") <= 3
            assert "The copy needs" not in error
            (needed,) = re.findall(r"needs about (\d+) MB of free space in /opt", error)
            assert 2 * unpacked < int(needed) * 1e6 < 3 * unpacked
        assert operator.pids() == pids

    def test_upgrade_and_rollback_lose_no_request(self, operator: Operator) -> None:
        assert len(UPGRADE) == 2
        previous = operator.installed_release("n1")
        units = [(name, "kvstore") for name in MEMBERS]
        units += [(name, "kvstore-gateway") for name in GATEWAYS] + [("n1", "kvstore-backup")]
        with traffic(operator, "10.0.0.3", "10.0.0.4"):
            # A finding of doctor does not block the upgrade.
            operator.kvstore("init renew prod prod/n2 --days 1")
            operator.kvstore("move-leader n1")
            output = operator.type(*UPGRADE)
            assert restarts(output) == ["n2", "n3", "n1", "n3", "n4", "n1"]
            assert {operator.running_release(*unit)[-14:] for unit in units} == {"29990101000000"}
            assert operator.type("ls prod/backups | grep -v '[.]age$' || true") == ""

            operator.type(ROLLBACK[0])
            assert "To roll back, add" in operator.fail("-e kvstore_archive=old")
            last = leader(operator)
            assert restarts(operator.type(ROLLBACK[1]))[2] == last
            assert {operator.running_release(*unit) for unit in units} == {previous}

    def test_rollback_needs_a_supported_state_format(self, operator: Operator) -> None:
        operator.type("mkdir ancient; cd ancient; echo 0.7.0-1 >RELEASE; touch install.sh")
        output = operator.fail_without_change("-e kvstore_rollback_to=ancient")
        assert "cannot roll back to 0.7.0" in output

    def test_interrupted_upgrade_is_finished(self, operator: Operator) -> None:
        operator.interrupt("Run the quorum check")
        operator.play()
        assert {operator.running_release(name)[-14:] for name in MEMBERS} == {"29990101000000"}

    def test_documented_command_lists_the_releases_in_use(self, operator: Operator) -> None:
        listing, in_use = DISK_SPACE
        assert len(operator.machines.run(listing, on="n2").split()) == 2
        # grep fails if a process exits while it reads.
        output = operator.machines.run(f"set +o pipefail; {in_use}", on="n2")
        assert output == f"/opt/kvstore/releases/{operator.running_release('n2')}\n"

    def test_no_member_starts_without_data(self, operator: Operator) -> None:
        operator.type("ssh-keygen -R 10.0.0.2")
        operator.machines.reinstall("n2", WITH_ANSIBLE)
        output = operator.fail_without_change("-e ansible_control_path=none")
        assert "membership.md#replacing-a-member" in output
        wipe = "systemctl stop kvstore; rm -r /var/lib/kvstore /etc/kvstore /etc/default/kvstore"
        for name in ("n1", "n3"):
            operator.machines.run(wipe, on=name)
        output = operator.fail_without_change("-e ansible_control_path=none")
        assert "no member's data or installation on n1, n2, n3" in output


class TestRecovery:
    """The runbooks on a cluster that the playbook has installed, and that it then manages again."""

    def test_lost_machine_is_replaced(self, operator: Operator) -> None:
        machines = operator.machines
        operator.type(*INSTALLATION, f"{ARCHIVE}/install.sh")
        operator.kvstore("put kept value")
        operator.type(
            "ssh-keygen -R 10.0.0.2; echo export KVSTORE_CONFIG=prod/admin.yaml >variables"
        )
        machines.reinstall("n2", WITH_ANSIBLE)
        machines.wait("! kvstore upgrade status n1")
        _, (replace, _, start, _) = blocks(MEMBERSHIP, REPLACEMENT)
        operator.type(f"({replace} && touch replaced) >replacement.log 2>&1 &")
        machines.wait("cat replacement.log; ls prod/.replaced/n2 prod/n2/kvstore.yaml")
        machines.follow([*blocks(RECOVERY, "Reinstalling a machine")[0], start])
        machines.wait("cat replacement.log; test -e replaced")
        operator.play("-e ansible_control_path=none")
        assert_complete(operator)
        assert machines.run("cat /etc/kvstore/crl.pem", on="n3") == operator.type(
            "cat prod/crl.pem"
        )
        assert operator.kvstore("get kept").split() == ["kept", "value"]

    def test_backup_is_restored(self, operator: Operator) -> None:
        operator.kvstore("snapshot save backup.db")
        operator.kvstore("put kept later")
        operator.machines.follow(*blocks(RECOVERY, "Restoring"))
        operator.machines.wait("kvstore endpoint health --cluster && kvstore upgrade status n1")
        operator.play("-e ansible_control_path=none")
        assert_complete(operator)
        assert operator.kvstore("get kept").split() == ["kept", "value"]


class TestOldestAnsible:
    @pytest.fixture
    def operator(self, engine: podman.Podman, archive: Path, tmp_path: Path) -> Iterator[Operator]:
        build_image_with_oldest_ansible(engine, tmp_path)
        machines = Machines(engine, archive)
        try:
            machines.boot(WITH_ANSIBLE, WITH_OLDEST_ANSIBLE)
            yield Operator(machines)
        finally:
            machines.remove()

    def test_stated_minimum_installs_updates_and_upgrades(self, operator: Operator) -> None:
        page = (podman.ROOT / "docs/operations/ansible.md").read_text("utf-8")
        (minimum,) = re.findall(r"ansible-core ([\d.]+) or newer", page)
        assert f"[core {minimum}." in operator.type("ansible-playbook --version")
        operator.type(*INSTALLATION[:2], r"printf '[kvstore_gateways]\nn3\n' >>inventory")
        assert_unusable_settings_stop_the_run(operator)
        follow_next_steps(operator, operator.play())
        assert_complete(operator)
        assert_vaulted_key_stops_the_run(operator)

        operator.kvstore("init renew prod")
        release = operator.rebuild("29990101000000")
        operator.type(*UPGRADE)
        assert {operator.running_release(name) for name in MEMBERS} == {release}
        assert operator.running_release("n3", "kvstore-gateway") == release
        copied = operator.machines.run("cat /etc/kvstore/peer.pem", on="n2")
        assert copied == operator.type("cat prod/n2/peer.pem")
        assert changes(operator.play()) == 0


def install_by_hand(engine: podman.Podman, operator: Operator, commit: str, folder: Path) -> str:
    """Install a cluster of another release, unpack this one, and return the latter's name."""
    machines = operator.machines
    former = build_archive(engine, folder / "kvstore", source_of(commit, folder / "source"))
    operator.type(INSTALLATION[0])
    release = operator.rebuild("29990101000000")
    operator.type(f"mkdir new; mv {ARCHIVE}.tar.gz new")
    machines.give(former)
    machines.give(former, "OLD_ARCHIVE")
    (*installation, _doctor), *_ = blocks("operations/deployment.md", "systemd")
    Machines(engine, former).follow(installation)
    machines.wait("KVSTORE_CONFIG=prod/admin.yaml kvstore put kept value")
    operator.type("rm -r kvstore-*; mv new/* .", *INSTALLATION[:2])
    return release


class TestUnsupportedRelease:
    def test_members_are_upgraded_only_after_all_have_stopped(
        self, engine: podman.Podman, operator: Operator, tmp_path: Path
    ) -> None:
        engine.add_debian(f"localhost/{FORMER_BASE_IMAGE}", FORMER_SUBSTITUTE)
        release = install_by_hand(engine, operator, UNSUPPORTED_RELEASE, tmp_path)
        output = operator.fail_without_change()
        assert "as on n1, n2, n3" in output
        assert f"Upgrade to {PREVIOUS_VERSION} first" in output
        for name in ("n1", "n2"):
            operator.machines.run("systemctl stop kvstore", on=name)
        assert "as on n3" in operator.fail_without_change("--limit n1,n2")

        operator.machines.run("systemctl stop kvstore", on="n3")
        assert "Restart the member" not in operator.play()
        assert {operator.running_release(name) for name in MEMBERS} == {release}
        assert operator.kvstore("get kept").split() == ["kept", "value"]
        assert changes(operator.play()) == 0


class TestTakeover:
    """A cluster of the previous release. Each test continues from the previous one."""

    UNITS: Final = (*((name, "kvstore") for name in MEMBERS), ("n3", "kvstore-gateway"))

    def test_cluster_that_was_installed_by_hand_is_upgraded(
        self, engine: podman.Podman, operator: Operator, tmp_path: Path
    ) -> None:
        machines = operator.machines
        release = install_by_hand(engine, operator, PREVIOUS_RELEASE, tmp_path)
        authority = operator.type("cat prod/ca.pem")
        policies = operator.query("policy list").get("policies")
        operator.type("echo 'db: {host: a}' >base.yaml", r"printf 'db:\nport: 80\n' >own.yaml")
        for layer in ("base", "own"):
            operator.kvstore(f"apply --yes --prefix={layer}/ {layer}.yaml")
        operator.type(f"KVSTORE_CONFIG=prod/admin.yaml {PYTHON} -c {shlex.quote(READ_LAYERS)}")
        output = operator.fail_without_change()
        assert "- bare-section:base/+own/" in output
        assert "-e kvstore_upgrade_accept=ID,ID" in output
        operator.play(
            "-e kvstore_upgrade_accept=kind-of-an-earlier-upgrade,bare-section:base/+own/,"
            "undefined-service"
        )
        # The item must not stop the upgrade after the rollback.
        operator.kvstore("del --prefix own/ --force")
        assert {operator.running_release(name) for name in MEMBERS} == {release}
        assert operator.kvstore("get kept").split() == ["kept", "value"]
        assert operator.type("cat prod/ca.pem") == authority
        assert operator.query("policy list").get("policies") == policies
        machines.run("grep -x KVSTORE_.*_STATE=existing /etc/default/kvstore", on="n2")
        machines.run("ls /var/lib/kvstore-backup/*.backup", on="n1")
        assert_no_temporary_files(operator)

    def test_rollback_and_second_upgrade_lose_no_request(self, operator: Operator) -> None:
        options = "kvstore_gateway_options=--listen=0.0.0.0:8080"
        operator.type(rf"printf '[kvstore_gateways]\nn2\nn3\n[all:vars]\n{options}\n' >>inventory")
        operator.play()
        with traffic(operator, "10.0.0.2", "10.0.0.3"):
            operator.type(*ROLLBACK[:2])
            for name, unit in self.UNITS:
                assert operator.running_release(name, unit).startswith(PREVIOUS_VERSION)
            operator.play()
        assert {operator.running_release(*unit)[-14:] for unit in self.UNITS} == {"29990101000000"}
        assert changes(operator.play()) == 0
