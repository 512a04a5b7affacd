"""Years in the life of a cluster. ``test_aging.py`` runs this in namespaces of its own."""

import os
import re
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote

from tests.e2e.aging import clock, visitors
from tests.e2e.aging.clock import DAY, HOUR
from tests.e2e.aging.growth import Growth
from tests.e2e.aging.heap import HOOK, Heaps
from tests.e2e.aging.tenants import (
    HELD_SECONDS,
    TENANT_NAME,
    Tenants,
    request,
    revoke_held_leases,
    wait_unused_leases_expired,
)
from tests.e2e.aging.visitors import Ending, Target, visiting
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.drills.machine import Machine
from tests.e2e.drills.operator import blocks
from tests.e2e.drills.scenarios import MEMBERSHIP, RECOVERY, REPLACING, for_member, on_spare_machine
from tests.e2e.drills.site import KNOWN_KEY, Site
from tests.e2e.processes import Program

REPLACEMENT_QUARTERS: Final = (2, 5, 8)
OFF_FROM_QUARTER: Final = 9
OFF_UNTIL_QUARTER: Final = OFF_FROM_QUARTER + 12
"""A member is off for three years, or until the end of a shorter run."""
LEASE: Final = 7
GATEWAY_PORT: Final = 8080
METRICS_PORT: Final = 9100
AGENT_PORT: Final = 8500
SAMPLE_SECONDS: Final = 360
"""Members look for history to compact this often."""
BACKUPS_KEPT: Final = 2
ROLLOUTS_KEPT: Final = 50


class AgingSite:
    """An ``init`` cluster with three spare machines, a gateway and an agent."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._heaps = Heaps(directory / "heaps")
        os.environ.update(self._heaps.variables)
        self.site = Site(directory, spares=3)
        self.members = list(self.site.founders)
        self.programs: list[Program] = []
        self.growth = Growth()
        self._ca_file = str(directory / "prod/ca.pem")
        self._token = ""

    def deploy(self, source: Path) -> None:
        """Start everything, with the members from a source tree.

        Snapshots are frequent, because the load is light.
        """
        for machine in self.site.machines.values():
            with (machine.root / "etc/default/kvstore").open("a") as file:
                file.write("KVSTORE_SNAPSHOT_COUNT=50\nKVSTORE_SNAPSHOT_CATCHUP_ENTRIES=10\n")
        self.site.deploy(Path(f"{HOOK}:{source}"))
        self._kvstore("init", "client", f"{self._directory}/prod", "aging", "--role=root")
        client_file = self._directory / "prod/clients/aging/client.yaml"
        self._token = client_file.with_name("token").read_text().strip()
        # They run through all replacements, so they know the spare machines.
        endpoints = ",".join(f"https://{each.host}:2379" for each in self.site.machines.values())
        for name, arguments in {
            "gateway": f"--workers=1 --listen=127.0.0.1:{GATEWAY_PORT}"
            f" --listen-metrics=127.0.0.1:{METRICS_PORT} --instance-ca-file={self._ca_file}",
            "agent": f"--listen=127.0.0.1:{AGENT_PORT} --node=agent --advertise=127.0.0.1",
        }.items():
            options = f"--config={client_file} --endpoints={endpoints} {arguments}"
            command = [*KVSTORE, name, *options.split(), f"--data-dir={self._directory / name}"]
            self.programs.append(Program(name, command, self._directory / f"{name}.log"))
            self.programs[-1].start()
        self.programs[-1].wait_output("is listening on")
        self._put(visitors.KEY, visitors.VALUE.decode())
        self._put(f"{visitors.PREFIX}key")
        self._put("lock/0")
        (self._directory / "backups").mkdir()

    # --- one period -------------------------------------------------------------------------------

    def live(self, period: int, seconds: int) -> None:
        """Serve users, take a backup, let the period pass, and measure what remains."""
        member = self._target(self.members[period % len(self.members)])
        gateway = Target("127.0.0.1", GATEWAY_PORT, "store", self._token)
        tenants = Tenants(period, member, gateway, AGENT_PORT)
        tenants.come_and_go()
        request(
            member, "PUT", "/v1/kv/services/store/1", {"address": f"https://{member.host}:2379"}
        )
        request(gateway, "GET", "/livez")
        request(member, "POST", "/v3/lease/grant", {"ID": LEASE, "TTL": HELD_SECONDS})
        ending, revision = list(Ending)[period % len(Ending)], self._put("revision")
        with ExitStack() as visits:
            for target in (*map(self._target, self.members), gateway):
                visits.enter_context(visiting(target, LEASE, revision, ending))
            for pid in self._processes().values():
                self._heaps.run(pid, "promote")
        revoke_held_leases(member)
        self._kvstore("backup", f"--to={self._directory}/backups", f"--keep={BACKUPS_KEPT}")
        tenants.wait_expired()
        if period % 4 == 0:
            # This takes longer than a period, so it happens only once a year.
            wait_unused_leases_expired(member)
        revision = self._put("revision")
        # Members note the revision, and then find it a period old.
        self._advance(SAMPLE_SECONDS)
        self._advance(seconds - SAMPLE_SECONDS)
        self._wait_compacted(revision)
        self._measure()

    def _measure(self) -> None:
        for name, pid in self._processes().items():
            sample = self._heaps.run(pid, "census")
            sample["descriptors"] = len(list(Path(f"/proc/{pid}/fd").iterdir()))
            sample["threads"] = len(list(Path(f"/proc/{pid}/task").iterdir()))
            if name != "agent":
                sample |= self._metrics(name)
            machine = self.site.machines.get(name)
            sample |= _disk_use(machine.data_dir if machine else self._directory / name)
            subject = f"{name} (process {pid})"
            self.growth.check_leaked(subject, sample.pop("leaked objects", 0))
            self.growth.record(subject, sample)
        self.growth.record("backups", _disk_use(self._directory / "backups"))
        member = self._target(self.members[0])
        keys = [
            each.get("key", "") for each in request(member, "GET", "/v1/kv/?prefix").json()["kvs"]
        ]
        reserved = [key for key in keys if key.startswith(("__kvstore/", "gateway/"))]
        history = [key for key in reserved if key.startswith("__kvstore/history/")]
        assert len(history) <= ROLLOUTS_KEPT
        leases = request(member, "POST", "/v3/lease/leases", {}).json().get("leases", [])
        self.growth.record(
            "store", {"reserved keys": len(reserved) - len(history), "leases": len(leases)}
        )

    def _metrics(self, name: str) -> dict[str, int]:
        target = Target("127.0.0.1", METRICS_PORT, "127.0.0.1", "")
        if name in self.site.machines:
            target = self._target(self.site.machines[name])
        text = request(target, "GET", "/metrics").body.decode()
        [leaked] = re.findall(r"^\w+_gc_leaked_objects_total (\d+)", text, re.MULTILINE)
        series = re.findall(r"^\w.*", text, re.MULTILINE)
        return {
            "metric series": len(series),
            "metric series of tenants": sum(bool(TENANT_NAME.search(each)) for each in series),
            "leaked objects": int(leaked),
        }

    # --- maintenance ------------------------------------------------------------------------------

    def restart_members(self) -> None:
        """Restart the members late in the retention period, which must not extend it."""
        old = self._put("revision")
        self._advance(20 * HOUR)
        recent = self._put("revision")
        for machine in self.members:
            machine.systemctl("restart")
        self._advance(5 * HOUR)
        self._wait_compacted(old)
        assert self._oldest_revision() < recent, "history was compacted within its retention"

    def switch_off_newest_machine(self) -> Machine:
        """Cut its power, and continue without it."""
        machine = self.members.pop()
        machine.cut_power()
        return machine

    def switch_on(self, machine: Machine) -> None:
        """Start a member with the files that it had, and check that it catches up."""
        self._put("while it was off")
        machine.systemctl("start")
        self.members.append(machine)
        self._check_healthy()
        request(self._target(machine), "GET", f"/v1/kv/{quote('while it was off')}")

    def replace_oldest_machine(self) -> None:
        """Follow the guide for a lost machine."""
        old = self.members.pop(0)
        new = self.site.machines[f"n{int(old.name[1]) + 3}"]
        old.lose_disk()
        _, commands = blocks(MEMBERSHIP, REPLACING)
        self.site.operator.run(on_spare_machine(new.name, old.name, commands))
        self.members.append(new)

    def lose_disk(self) -> None:
        """Run the drill on the member whose folder lists only machines that are gone by now."""
        machine = self.members[0]
        machine.lose_disk()
        for commands in blocks(MEMBERSHIP, REPLACING):
            self.site.operator.run(for_member(machine.name, commands))
        self._check_healthy()

    def restore(self) -> None:
        """Run the drill with the last scheduled backup."""
        self._put("after the backup")
        max((self._directory / "backups").glob("*.backup")).rename(self._directory / "backup.db")
        for commands in blocks(RECOVERY, "Restoring"):
            self.site.operator.run(self._for_members(commands))
        self._check_healthy()
        listing = request(self._target(self.members[0]), "GET", "/v1/kv/after?prefix")
        assert listing.json()["count"] == 0
        request(Target("127.0.0.1", GATEWAY_PORT, "store", ""), "GET", "/livez")

    # --- helpers ----------------------------------------------------------------------------------

    def _for_members(self, lines: list[str]) -> list[str]:
        """Adapt commands for n1 to n3 to the current members."""
        numbers = [machine.name[1] for machine in self.members]
        pattern = re.compile(r"(?:(?<=\bn)|(?<=10\.0\.0\.))[123]\b")
        return [pattern.sub(lambda match: numbers[int(match[0]) - 1], each) for each in lines]

    def _check_healthy(self) -> None:
        self._read_from_each_member()
        members = request(self._target(self.members[0]), "GET", "/v1/cluster").json()["members"]
        voters = {each["name"] for each in members if not each.get("is_learner")}
        assert voters == {machine.name for machine in self.members}

    def _advance(self, seconds: int) -> None:
        """Advance the clocks, and wait until every member serves again."""
        # Any member may lead afterward, so each must have the last write when it takes its sample.
        self._read_from_each_member()
        clock.advance(seconds)
        self._read_from_each_member()

    def _read_from_each_member(self) -> None:
        for machine in self.members:
            request(self._target(machine), "GET", f"/v1/kv/{KNOWN_KEY}")

    def _wait_compacted(self, revision: int) -> None:
        """Let up to an hour pass, because an election can make members miss a sample."""
        for _ in range(HOUR // SAMPLE_SECONDS):
            deadline = time.monotonic() + 1
            while time.monotonic() < deadline:
                if self._oldest_revision() >= revision:
                    return
                time.sleep(0.1)
            self._advance(SAMPLE_SECONDS)
        raise AssertionError(f"revision {revision} outlived its retention")

    def _oldest_revision(self) -> int:
        return int(
            request(self._target(self.members[0]), "GET", "/v1/revisions").json()["oldest"][
                "revision"
            ]
        )

    def _put(self, key: str, value: str = "value") -> int:
        reply = request(self._target(self.members[0]), "PUT", f"/v1/kv/{quote(key)}", value)
        return int(reply.headers["ETag"].strip('"'))

    def _kvstore(self, *arguments: str) -> None:
        done = kvstore(*arguments, environ={"KVSTORE_CONFIG": str(self.site.admin_file)})
        assert done.returncode == 0, done.stderr

    def _target(self, machine: Machine) -> Target:
        return Target(machine.host, 2379, machine.host, self._token, self._ca_file)

    def _processes(self) -> dict[str, int]:
        members = {machine.name: machine.pid for machine in self.members}
        return members | {program.name: program.pid for program in self.programs}


def _disk_use(directory: Path) -> dict[str, int]:
    sizes = []
    for path in directory.rglob("*"):
        # Members delete old snapshots in the background.
        with suppress(FileNotFoundError):
            sizes.append(path.stat().st_size)
    return {"files": len(sizes), "disk bytes": sum(sizes)}


def age(aging: AgingSite, years: int) -> None:
    """Live through the calendar with no renewal, check the measurements, and run the drills."""
    aging.restart_members()
    quarters = range(4 * years)

    def live(span: range) -> None:
        for quarter in span:
            sys.stdout.write(f"quarter {quarter + 1}\n")
            aging.live(quarter, 365 * DAY // 4)
            if quarter in REPLACEMENT_QUARTERS:
                aging.replace_oldest_machine()

    live(quarters[:OFF_FROM_QUARTER])
    absent = aging.switch_off_newest_machine()
    live(quarters[OFF_FROM_QUARTER:OFF_UNTIL_QUARTER])
    aging.switch_on(absent)
    live(quarters[OFF_UNTIL_QUARTER:])
    assert not {*aging.members} & {*aging.site.founders}
    judged = {name.split()[0] for name in aging.growth.judged()}
    assert judged >= {"n3", "n4", "gateway", "agent", "store", "backups"}
    findings = aging.growth.findings()
    assert not findings, "\n".join(findings)
    aging.restart_members()
    aging.lose_disk()
    aging.restore()


def main(directory: str, source: str, years: str) -> None:
    """Run the test. Its processes and volumes end with the namespaces."""
    assert os.getpid() == 1, "this needs namespaces of its own: run test_aging.py"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    aging = AgingSite(Path(directory))
    try:
        aging.deploy(Path(source))
        age(aging, int(years))
    except BaseException:
        logs = {machine.name: machine.journal() for machine in aging.members}
        for name, log in (logs | {each.name: each.log() for each in aging.programs}).items():
            sys.stdout.write(f"--- {name}\n{log}\n")
        raise
    finally:
        aging.growth.save(Path(directory, "samples.json"))


if __name__ == "__main__":
    main(*sys.argv[1:])
