"""The drills. ``test_drills.py`` runs each one in namespaces of its own."""

import itertools
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
from contextlib import closing, suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Final, cast

from kvstore import connect
from kvstore.client import Client, Store
from kvstore.errors import KvError, KvstoreError
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.tools.authority import (
    PEER_NAME,
    SERVER_NAME,
    Authority,
    certificates_in,
    lifetime_days,
)
from kvstore.types import ResponseHeader
from tests.e2e.drills import killed
from tests.e2e.drills.machine import ROOT, Machine
from tests.e2e.drills.operator import blocks
from tests.e2e.drills.site import KNOWN_KEY, PREFIX, Site
from tests.e2e.init_site import repeating
from tests.e2e.processes import READY_SECONDS, wait_for
from tests.e2e.versions import PREVIOUS_FORMAT

MEMBERSHIP: Final = "operations/membership.md"
REPLACING: Final = "Replacing a member that lost its disk or machine"
RECOVERY: Final = "operations/recovery.md"
BACKUP_SOURCE: Final = "--from-backup=/var/tmp/backup.db"
SURVIVOR_SOURCE: Final = "/var/lib/kvstore --keep-members"
ONLY_N1: Final = "--initial-cluster=n1=https://10.0.0.1:2380"
STEPS_MAX: Final = 30
TLS: Final = "operations/tls.md"
UPGRADES: Final = "operations/upgrades.md"
_START_OR_ERROR: Final = re.compile("log at index|incomplete restore|left over from a missing")


def wait_output(machine: Machine, text: str) -> None:
    """Wait until the unit's latest process has printed this text."""
    wait_for(text, lambda: text in machine.output(), READY_SECONDS)


def wait_failure(machine: Machine, reason: str) -> None:
    """Wait until the unit has failed for this reason."""
    wait_for(reason, lambda: machine.failures and reason in machine.journal(), READY_SECONDS)


def for_member(name: str, lines: list[str]) -> list[str]:
    """Adapt the commands for n2 to another member."""
    return [line.replace("n2", name).replace("10.0.0.2", f"10.0.0.{name[1]}") for line in lines]


def on_spare_machine(name: str, old_name: str, lines: list[str]) -> list[str]:
    """Adapt the commands that replace n2 in place, so that a spare machine replaces a member."""
    commands = for_member(name, lines)
    return [each.replace(f"--replace {name}", f"--replace {old_name}") for each in commands]


def _accepting(site: Site, certificate: Path) -> list[str]:
    """Return the members whose peer ports accept a certificate."""
    context = ssl.create_default_context(cafile=site.directory / "prod/ca.pem")
    context.load_cert_chain(certificate)
    names = []
    for machine in site.founders:
        connection = HTTPSConnection(machine.host, 2380, timeout=READY_SECONDS, context=context)
        with closing(connection), suppress(ssl.SSLError, ConnectionResetError, BrokenPipeError):
            connection.request("GET", "/kvstore/cluster")
            connection.getresponse().read()
            names.append(machine.name)
    return names


def lost_disk(site: Site) -> None:
    """Both certificates that n2 has had are rejected afterward, also through a change of CA."""
    everyone, current = ["n1", "n2", "n3"], site.directory / "prod/n2/peer.pem"
    with site.in_production():
        first = Path(shutil.copy(current, site.directory / "first.pem"))
        site.operator.follow(TLS, "Renew certificates")
        second = Path(shutil.copy(current, site.directory / "second.pem"))
        assert _accepting(site, first) == _accepting(site, second) == everyone
        n2 = site.machines["n2"]
        n2.lose_disk()
        n2.boot()
        wait_failure(n2, "is known to its cluster")
        assert "init member DIR NAME=HOST --replace n2" in site.first_advice("quorum-at-risk")
        stop, (*replace, copy_list) = blocks(MEMBERSHIP, REPLACING)
        site.operator.run(stop + replace)
        assert _accepting(site, first) == ["n1", "n3"]
        assert "crl.pem" in site.first_advice("revocation-list-old")
        site.operator.run([copy_list])
    assert _accepting(site, first) == _accepting(site, second) == []
    [rotate] = blocks(TLS, "Replace the CA")
    for step in ("trust", "issue", "finish"):
        site.operator.run(line.replace("trust", step) for line in rotate)
        assert _accepting(site, first) == _accepting(site, second) == []
        assert _accepting(site, current) == everyone


def lost_disk_after_replacements(site: Site) -> None:
    """n1's first folder lists no other current member."""
    with site.in_production():
        stop, replace = blocks(MEMBERSHIP, REPLACING)
        for name, old_name in (("n4", "n2"), ("n5", "n3")):
            site.machines[old_name].cut_power()
            site.operator.run(on_spare_machine(name, old_name, replace))
        site.machines["n1"].lose_disk()
        site.operator.run(for_member("n1", stop + replace))


def dead_machine(site: Site) -> None:
    """The spare machine is first started as a clone of n3, by mistake."""
    with site.in_production():
        n3, n4 = site.machines["n3"], site.machines["n4"]
        n3.systemctl("stop")
        shutil.copytree(n3.root, n4.root, dirs_exist_ok=True)
        n3.systemctl("start")
        site.operator.run(["sed -i '\\,^listen,s,0.3:,0.4:,' /etc/kvstore/kvstore.yaml # on n4"])
        n4.boot()
        wait_failure(n4, "is a copy")
        n4.lose_disk()
        assert not n3.failures

        n3.cut_power()
        assert "init member DIR NAME=HOST --replace n3" in site.first_advice("quorum-at-risk")
        commands = on_spare_machine("n4", "n3", blocks(MEMBERSHIP, REPLACING)[1])
        # The command gives up before the new member starts, and is repeated afterward.
        assert "stays valid" in site.operator.run([f"! {commands[0]} --wait=0s", *commands[1:]])
        wait_output(n4, "ready to serve")
        # The learner comes first, so the command has no token yet.
        site.operator.run(
            ["kvstore endpoint status --endpoints=https://10.0.0.4:2379,https://10.0.0.1:2379"]
        )
        assert "was promoted" in site.operator.run(commands[:1])
        assert "is a voting member" in site.operator.run(commands[:1])


def _restoring_from(source: str) -> list[str]:
    """Return the procedure's commands after the first, for a data directory."""
    [[_, *commands]] = blocks(RECOVERY, "Restoring")
    return [line.replace(BACKUP_SOURCE, source) for line in commands]


def _recover(site: Site) -> None:
    check, *commands = _restoring_from(SURVIVOR_SOURCE)
    site.operator.run([check, "systemctl stop kvstore # on n1", *commands])


def _recover_alone(site: Site) -> None:
    """Restore n1 while the other machines are off, and replace them later."""
    for machine in site.founders:
        machine.cut_power()
    check, _, seed, start, _ = _restoring_from(f"{SURVIVOR_SOURCE} {ONLY_N1}")
    site.operator.run([check, seed, start.replace(", n2 and n3", "")])
    replace = [line for block in blocks(MEMBERSHIP, REPLACING) for line in block]
    assert "init member DIR NAME=HOST --replace NAME" in site.first_advice("single-voter")
    site.operator.run(replace)
    assert "init member DIR NAME=HOST --replace NAME" in site.first_advice("two-voters")
    site.operator.run(for_member("n3", replace))


def lost_majority(site: Site) -> None:
    """n2 is reinstalled while the survivor is down, and n3 while it runs."""
    with site.in_production():
        n1, n2, n3 = site.founders
        n2.lose_disk()
        n3.lose_disk()
        n1.cut_power()
        n2.boot()
        wait_output(n2, "log at index 0")
        n1.boot()
        wait_failure(n2, "its log is empty")
        n3.boot()
        wait_failure(n3, "is known to its cluster")
        assert "'kvstore recover'" in site.first_advice("quorum-lost")
        n1.cut_power()
        for machine in (n2, n3):
            wait_failure(machine, "an earlier start found that the cluster exists")
        _recover(site)


def lost_majority_with_the_survivor_down(site: Site) -> None:
    """No reinstalled machine ever learns of the cluster."""
    with site.in_production():
        site.operator.follow("operations/machines.md", "Prevent an empty cluster")
        n1, n2, n3 = site.founders
        n1.cut_power()
        n2.lose_disk()
        n3.lose_disk()
        assert "'kvstore recover'" in site.first_advice("no-endpoint")
        n2.boot()
        n3.boot()
        for machine in (n2, n3):
            wait_output(machine, "none of the other members")
        _recover_alone(site)


def restore(site: Site) -> None:
    """All disks are lost, and the first attempt omits ``--data-dir``."""
    with site.in_production():
        site.operator.run(["kvstore snapshot save backup.db"])
        for machine in site.founders:
            machine.lose_disk()
        assert "'kvstore recover --from-backup'" in site.first_advice("no-endpoint")
        [[copy, _, _, command, *_]] = blocks(RECOVERY, "Restoring")
        site.operator.run([copy, re.sub(r"--data-dir=\S+", "", command)])
        site.founders[0].boot()
        wait_failure(site.founders[0], "would create an empty cluster")
        site.operator.follow(RECOVERY, "Restoring")


def _kill_at_each_step(machine: Machine, line: str) -> int:
    """Repeat a command until it completes, boot after each kill, and return the number of kills."""
    program = [sys.executable, "-m", killed.__name__, str(machine.root / "steps")]
    arguments = machine.localize(line.partition("#")[0]).split()[1:]
    for kills in range(STEPS_MAX):
        code = subprocess.run([*program, *arguments, "--yes"], check=False).returncode
        if code == 0:
            return kills
        assert code == -signal.SIGKILL
        machine.cut_power()
        machine.boot()
        wait_for("a start", lambda: _START_OR_ERROR.search(machine.output()), READY_SECONDS)
        assert "log at index 0" not in machine.output()
        machine.cut_power()
    raise AssertionError(f"{line} has more than {STEPS_MAX} steps")


def _header(site: Site) -> ResponseHeader:
    with connect(config=site.admin_file, timeout=READY_SECONDS) as admin:
        header = Client.of(admin.transport).get(KNOWN_KEY.encode()).header
    assert header is not None
    return header


def interrupted_restore(site: Site) -> None:
    """One backup is restored twice over a running cluster, the second time with kills."""
    with site.in_production():
        n1, n2, _ = site.founders
        [[copy, _, join, seed, *finish]] = blocks(RECOVERY, "Restoring")
        site.operator.run(["kvstore snapshot save backup.db", copy])
        site.put(f"{PREFIX}after-the-backup")
        site.operator.run(["truncate -s-1 /var/tmp/backup.db # on n1", f"! {seed}"])
        assert len(site.wait_healthy().members) == 3
        assert site.operator.follow(RECOVERY, "Restoring").count("stop the running member") == 3
        site.wait_healthy()
        first = _header(site)
        site.operator.run([copy])
        assert _kill_at_each_step(n1, seed) > 5
        assert _kill_at_each_step(n2, join) > 3
        site.operator.run([join.replace("n2 and n3", "n3"), *finish])
        site.wait_healthy()
        second = _header(site)
        assert second.revision > first.revision
        assert second.cluster_id != first.cluster_id
        for machine in site.founders:
            assert len(list(machine.data_dir.glob("before-restore-*/member"))) == 2


def credentials_and_recoveries(site: Site) -> None:
    """A new token and long-lived certificates, a point-in-time restore and a lost majority."""
    with site.in_production():
        prod = site.directory / "prod"
        site.operator.follow("operations/users.md", "Rotate a token")
        assert "token-file: token" in (prod / "clients/shop/client.yaml").read_text()
        [[renew, copy]] = blocks(TLS, "Renew certificates")
        site.operator.run([f"{renew} --days=3650", copy, "kvstore snapshot save backup.db"])
        assert lifetime_days(*certificates_in(prod / "n1/peer.pem")) > 3600
        site.put("late/kept")
        target = f"--log=/var/lib/kvstore --revision={_header(site).revision}"
        site.put("late/dropped")
        [commands] = blocks(RECOVERY, "Restoring")
        site.operator.run(it.replace("--from-backup", f"{target} --from-backup") for it in commands)
        site.wait_healthy()
        assert site.operator.run(["kvstore get --prefix late/"]).split() == ["late/kept", "value"]
        for machine in site.founders[1:]:
            machine.lose_disk()
        assert "copy its data directory" in site.operator.run(["! kvstore snapshot save late.db"])
        _recover(site)


def _undo(site: Site) -> str:
    """Restore the newest archive, and return the name of its member."""
    [[compare]] = blocks(RECOVERY, "Undoing a restore")
    output = site.operator.run([compare.replace("restore-N", "restore-1")])
    ends = re.findall(r"\(n(\d)\), its log ends at term (\d+), index (\d+)", output)
    assert len(ends) == 3
    newest = max(ends, key=lambda end: (int(end[1]), int(end[2])))[0]
    swapped = {"1": newest, newest: "1"}
    number = re.compile(r"(?:(?<= n)|(?<=10\.0\.0\.))\d")
    site.operator.run(
        number.sub(lambda match: swapped.get(match[0], match[0]), line)
        for line in _restoring_from("/var/lib/kvstore/before-restore-1 --keep-members")
    )
    site.wait_healthy()
    return f"n{newest}"


class _Writer:
    """A service that writes new keys, and records those that were acknowledged."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._numbers = itertools.count()
        self.acknowledged: list[str] = []

    def write(self) -> None:
        key = f"orders/{next(self._numbers)}"
        with suppress(KvstoreError):
            self._store.put(key, "paid")
            self.acknowledged.append(key)

    def wait_for_writes(self) -> None:
        count = len(self.acknowledged) + 2
        wait_for("more writes", lambda: len(self.acknowledged) >= count, READY_SECONDS)


def _restore_and_undo(site: Site, *, forgets_joins: bool) -> None:
    """Only the writes to the restored cluster may be missing after the undo."""
    with site.in_production(), connect(config=site.admin_file, timeout=5) as store:
        [[copy, check, join, seed, *finish]] = blocks(RECOVERY, "Restoring")
        site.operator.run(["kvstore snapshot save backup.db", copy])
        site.operator.run(["kvstore init client ./prod late --role shop"])
        writer = _Writer(store)
        with repeating(writer.write, 0.05):
            assert "tokens and issuers stay as they are" in site.operator.run([check])
            with_access = check.replace("--dry-run", "--dry-run --restore-access")
            assert "will stop working: late." in site.operator.run([with_access])
            if forgets_joins:
                site.operator.run([seed, finish[0]])
                advice = site.first_advice("restore-unfinished")
                assert advice.startswith("On n2 and n3,")
                assert "$ kvstore recover --join=https://10.0.0.1:2380 " in advice
                remaining = [join]
            else:
                site.operator.run([join.replace("n2 and n3", "n2")])
                remaining = [join.replace("n2 and n3", "n3"), seed]
            writer.wait_for_writes()
            site.operator.run(remaining)
            expected = set(writer.acknowledged)
            site.operator.run(finish)
            site.wait_healthy()
            writer.wait_for_writes()
            assert not expected & _orders(site)
            newest = _undo(site)
            assert not (forgets_joins and newest == "n1")
            writer.wait_for_writes()
        assert expected | {writer.acknowledged[-1]} <= _orders(site)


def _orders(site: Site) -> set[str]:
    with connect(config=site.admin_file, timeout=READY_SECONDS) as admin:
        return {item.key for item in admin.items("orders/")}


def undone_restore(site: Site) -> None:
    """A running cluster is restored, and that is undone, while a service keeps writing."""
    _restore_and_undo(site, forgets_joins=False)


def undone_restore_with_forgotten_joins(site: Site) -> None:
    """n1 is restored first, so the other members' archives are newer."""
    _restore_and_undo(site, forgets_joins=True)


def restore_at_new_addresses(site: Site) -> None:
    """The site is lost, and the service's folder must work with the new one."""
    site.deploy(ROOT)
    site.operator.run(["kvstore snapshot save backup.db"])
    for machine in site.founders:
        machine.lose_disk()
    site.operator.follow(RECOVERY, "Restoring at new addresses")
    assert sorted(member.name for member in site.wait_healthy().members) == ["n4", "n5", "n6"]
    with connect(config=site.directory / "prod/clients/shop/client.yaml") as service:
        assert service.get(KNOWN_KEY) is not None


def expired_certificates(site: Site) -> None:
    """A cluster with ``--days``. Open connections outlive a certificate, so two members restart."""
    with site.in_production():
        prod = site.directory / "prod"
        # The members must load them before they expire.
        twenty_seconds = cast("int", 20 / 86_400)
        site.operator.run(["kvstore init renew ./prod --days 90"])
        authority = Authority.load(prod)
        for machine in site.founders:
            for file, name in (("server.pem", SERVER_NAME), ("peer.pem", PEER_NAME)):
                data = authority.issue(name, [machine.host], twenty_seconds)
                (prod / machine.name / file).write_bytes(data)
        [commands] = blocks(TLS, "Renew certificates")
        site.operator.run(commands[1:])

        def has_expired() -> bool:
            advice = site.first_advice("certificate-ends")
            assert "'kvstore init renew DIR'" in advice
            return advice.endswith("$ kvstore init renew DIR")

        wait_for("the expiry", has_expired, READY_SECONDS, interval=2.0)
        for machine in site.founders[1:]:
            machine.cut_power()
            machine.boot()
        wait_output(site.founders[1], "certificate has expired")
        assert has_expired()
        site.operator.run(commands)
        assert lifetime_days(*certificates_in(prod / "n1/peer.pem")) == 90


def full_disk(site: Site) -> None:
    with site.in_production(), connect(config=site.admin_file) as admin:
        for machine in site.founders:
            with suppress(OSError), (machine.root / "var/tmp/export.tar").open("wb") as file:
                file.write(bytes(shutil.disk_usage(machine.data_dir).free))

        def is_rejected() -> bool:
            try:
                admin.put("load", bytes(100_000))
            except KvError as error:
                return "space exceeded" in error.message
            return False

        wait_for("the NOSPACE alarm", is_rejected, READY_SECONDS, interval=0.1)
        advice = site.first_advice("no-space")
        assert ("Free or add space" in advice, "keys" in advice) == (True, False)
        bytes_used, inodes_used = blocks("runbooks/space.md", "KvstoreDiskFull")
        for machine in site.founders:
            assert "IFree" in site.operator.run(for_member(machine.name, inodes_used))
            assert "export.tar" in site.operator.run(for_member(machine.name, bytes_used))


def upgrade(site: Site) -> None:
    with site.in_production(site.directory / "former"):
        prepare, restart = blocks(UPGRADES, "Rolling upgrade")
        assert site.first_advice("client-version-differs").endswith("$ kvstore upgrade status")
        assert site.run_doctor(prepare[0]) == [("client-version-differs", "info")]
        site.operator.run(prepare[1:])

        def next_step() -> str:
            step = site.operator.run(prepare[-1:]).partition("Next: ")[2]
            return "" if step.startswith("wait") else step

        for _ in site.founders:
            step = wait_for("the next step", next_step, READY_SECONDS, interval=1.0)
            [name] = re.findall(r"^install \S+ on (\w+)", step)
            site.operator.run(for_member(name, restart))
        last_step = wait_for("the end", next_step, READY_SECONDS, interval=1.0)
        if FORMAT == PREVIOUS_FORMAT:
            assert last_step.startswith("nothing")
            return
        assert "upgrade finalize" in last_step
        assert site.first_advice("upgrade-not-finalized").endswith("$ kvstore upgrade status")
        assert "Raised the state format" in site.operator.follow(UPGRADES, "Finalizing")


DRILLS: Final = {
    drill.__name__: drill
    for drill in (
        lost_disk,
        lost_disk_after_replacements,
        dead_machine,
        lost_majority,
        lost_majority_with_the_survivor_down,
        restore,
        interrupted_restore,
        undone_restore,
        undone_restore_with_forgotten_joins,
        credentials_and_recoveries,
        restore_at_new_addresses,
        expired_certificates,
        full_disk,
        upgrade,
    )
}


def main(name: str, directory: str, origin: str) -> None:
    """Run a drill. Its processes and volumes end with the namespaces."""
    assert os.getpid() == 1, "a drill needs namespaces of its own: run test_drills.py"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    site = Site(Path(directory), spares=3, is_upgraded=origin == "upgraded")
    try:
        DRILLS[name](site)
    except BaseException:
        for machine in site.machines.values():
            sys.stdout.write(f"--- {machine.name}\n{machine.journal()}\n")
        raise


if __name__ == "__main__":
    main(*sys.argv[1:])
