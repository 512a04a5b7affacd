"""The maintenance steps. ``test_maintenance.py`` runs them in namespaces of their own."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from kvstore import connect
from kvstore.client import Client
from kvstore.errors import Code, KvError
from tests.e2e.drills.machine import ROOT, Machine
from tests.e2e.drills.operator import blocks
from tests.e2e.drills.scenarios import (
    MEMBERSHIP,
    RECOVERY,
    REPLACING,
    TLS,
    UPGRADES,
    for_member,
    on_spare_machine,
    wait_output,
)
from tests.e2e.drills.site import KNOWN_KEY, Site
from tests.e2e.init_site import repeating
from tests.e2e.maintenance.fleet import Fleet
from tests.e2e.processes import READY_SECONDS, wait_for

PAUSE_SECONDS: Final = 0.2


class Maintenance:
    """A cluster and its clients. n7 to n9 replace the founders, and n4 to n6 are a second site."""

    def __init__(self, directory: Path) -> None:
        self.site = Site(directory, spares=6)
        self.fleet = Fleet(self.site)
        self._members = list(self.site.founders)

    def run(self, former_source: Path) -> None:
        """Start the previous release and the clients, and follow every runbook under traffic."""
        self.site.deploy(former_source)
        self.fleet.start()
        with repeating(self.fleet.call_gateway, PAUSE_SECONDS):
            with repeating(self.fleet.call_agent, PAUSE_SECONDS):
                self._upgrade()
                self._kill_leader()
                for name in ("n7", "n8", "n9"):
                    self._replace(self._members[0], self.site.machines[name])
                self._rotate_token()
                self._replace_ca()
            # The agent cannot serve keys while there is no cluster.
            self._restore_at_new_addresses()

    def _upgrade(self) -> None:
        prepare, (_, is_safe, restart) = blocks(UPGRADES, "Rolling upgrade")
        # The operator's machine has the new version already, which is only informational.
        assert self.site.run_doctor(prepare[0]) == [("client-version-differs", "info")]
        self.site.operator.run(prepare[1:])
        for machine in self.site.machines.values():
            machine.install(ROOT)
        leader = self._leader()
        for machine in sorted(self._members, key=lambda each: each is leader):
            wait_until_safe = f"until {is_safe}; do sleep 1; done"
            self.site.operator.run(for_member(machine.name, [wait_until_safe, restart]))
        self.fleet.check("a rolling upgrade")

    def _kill_leader(self) -> None:
        leader = self._leader()
        leader.cut_power()
        self.fleet.check("a leader kill")
        leader.systemctl("start")

    def _replace(self, old: Machine, new: Machine) -> None:
        """The clients do not get their updated folder, so they must find the new member."""
        self.site.operator.run([f"until kvstore upgrade status {old.name}; do sleep 1; done"])
        old.lose_disk()
        _, commands = blocks(MEMBERSHIP, REPLACING)
        self.site.operator.run(on_spare_machine(new.name, old.name, commands))
        self._members = [*(each for each in self._members if each is not old), new]
        self.fleet.wait_logged(f"https://{new.host}:2379")
        self.fleet.check(f"the replacement of {old.name}")

    def _rotate_token(self) -> None:
        folder = self.site.directory / "prod/clients/fleet"
        old_token = (folder / "token").read_text().strip()
        self.site.operator.run(
            ["kvstore token rotate fleet --overlap=3s > prod/clients/fleet/token"]
        )
        self.fleet.copy_folder()

        def is_rejected() -> bool:
            try:
                outdated.get(KNOWN_KEY)
            except KvError as error:
                return error.code == Code.UNAUTHENTICATED
            return False

        with connect(config=folder / "client.yaml", token=old_token) as outdated:
            wait_for("the end of the overlap", is_rejected, READY_SECONDS, interval=0.5)
        self.fleet.check("a token rotation")

    def _replace_ca(self) -> None:
        [commands] = blocks(TLS, "Replace the CA")
        for step in ("trust", "issue", "finish"):
            self.site.operator.run(line.replace("trust", step) for line in commands)
            self.fleet.copy_folder()
        # Open connections would hide a client that still trusts only the old CA.
        for machine in self._members:
            self.site.operator.run(
                [f"until kvstore upgrade status {machine.name}; do sleep 1; done"]
            )
            machine.systemctl("restart")
        self.fleet.check("a new CA")

    def _restore_at_new_addresses(self) -> None:
        self.site.operator.run(["kvstore snapshot save backup.db"])
        for machine in self._members:
            machine.lose_disk()
        self.site.operator.follow(RECOVERY, "Restoring at new addresses")
        for name in ("n4", "n5", "n6"):
            wait_output(self.site.machines[name], "ready to serve")
        self.fleet.copy_folder()
        self.fleet.check("a restore at new addresses", keeps_registrations=False)

    def _leader(self) -> Machine:
        with connect(config=self.site.admin_file, timeout=READY_SECONDS) as admin:
            admin.get(KNOWN_KEY)
            find = Client.of(admin.transport).leader_endpoint
            host = wait_for("a leader", find, READY_SECONDS, interval=0.2).host
        return next(each for each in self._members if each.host == host)


def main(directory: str, former_source: str) -> None:
    """Run the test. Its processes and volumes end with the namespaces."""
    assert os.getpid() == 1, "this needs namespaces of its own: run test_maintenance.py"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.environ.pop("KVSTORE_ENDPOINT_ORDER", None)
    maintenance = Maintenance(Path(directory))
    try:
        maintenance.run(Path(former_source))
    except BaseException:
        logs = {name: each.journal() for name, each in maintenance.site.machines.items()}
        for name, log in (logs | {it.name: it.log() for it in maintenance.fleet.programs}).items():
            sys.stdout.write(f"--- {name}\n{log}\n")
        raise


if __name__ == "__main__":
    main(*sys.argv[1:])
