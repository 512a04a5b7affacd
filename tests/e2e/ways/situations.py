"""The columns of the page's table. Each check takes a service and the cell that it must prove."""

import re
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Final

from kvstore.client import Client
from tests.e2e.init_site import NAMES, Site, repeating
from tests.e2e.ways import page
from tests.e2e.ways.service import Service
from tests.e2e.week.traffic import get

TABLE: Final = page.table()
FILE_WAYS: Final = (
    "restart-with-a-file",
    "reload-on-a-signal",
    "watch-the-file",
    "restart-with-a-folder",
)


def for_each(services: Sequence[Service], work: Callable[[Service], None]) -> None:
    """Work on all services concurrently, and raise all failures with their logs."""
    with ThreadPoolExecutor(len(services)) as pool:
        futures = [pool.submit(work, service) for service in services]
    errors = []
    for service, future in zip(services, futures, strict=True):
        if (error := future.exception()) is not None:
            for instance in service.instances:
                error.add_note(f"--- {instance.name}\n{instance.log()[-1500:]}")
            errors.append(error)
    if errors:
        raise BaseExceptionGroup("some ways failed", errors)


def follows_changes(service: Service) -> bool:
    return TABLE[service.name]["Reloads live"] != "no"


def settle(service: Service) -> None:
    service.wait_serving()
    service.wait_registered()
    if follows_changes(service):
        service.wait_applied()


def restart(service: Service) -> None:
    for instance in service.instances:
        instance.restart()


def restart_for_change(service: Service) -> None:
    """Restart the readers of a URL. While a busy host delays the members, agents serve a copy."""

    def starts_with_change() -> bool:
        restart(service)
        service.wait("a start", lambda: all(get(it.port, "/")[0] for it in service.instances))
        return all(instance.serves(service.greeting) for instance in service.instances)

    service.wait("a start with the change", starts_with_change)


def check_change_arrives(service: Service, greeting: str) -> None:
    service.put(greeting)
    if not follows_changes(service):
        restart_for_change(service)
    settle(service)


def check_cannot_start(service: Service) -> None:
    restart(service)
    service.wait("the start fails", lambda: all(it.exited() for it in service.instances))


class Situations:
    """One service for each way, on one cluster and behind one gateway."""

    def __init__(self, site: Site, gateway_port: int, services: Sequence[Service]) -> None:
        self._site = site
        self._gateway_port = gateway_port
        self.services = services

    def check(self, column: str) -> None:
        """Prove the cells of a column, and return all services to normal."""
        checks: dict[str, Callable[[Service, str], None]] = {
            "Reloads live": self._good_change,
            "Registers": self._registration,
            "Rolls back a rejection": self._rejection,
            "Rolls back a crash": partial(self._bad_change, "crash", ""),
            "Rolls back failing requests": partial(self._bad_change, "fail", "requests|eject"),
            "Survives a lost member": self._lost_member,
            "Follows a rotated token": self._rotated_token,
            "Starts in an outage": self._start_in_outage,
        }
        down = {"Survives a lost member": NAMES[:1], "Starts in an outage": NAMES}.get(column, ())
        if down == NAMES:
            for_each(self.services, self._kill_with_candidates)
        with self._members_down(down):
            for_each(self.services, lambda it: checks[column](it, TABLE[it.name][column]))
        for_each(self.services, settle)

    @contextmanager
    def _members_down(self, names: Sequence[str]) -> Iterator[None]:
        for name in names:
            self._site.members[name].kill()
        try:
            yield
        finally:
            self._site.start(*names)
        if names:
            for_each(self.services, partial(Service.wait_serving, restarts_crashed=True))

    def _call(self, service: Service) -> None:
        get(self._gateway_port, f"/{service.name}/")

    def _good_change(self, service: Service, cell: str) -> None:
        pids = {instance.pid for instance in service.instances}
        if cell == "no":
            previous = service.greeting
            service.put("good")
            assert "no instance" in service.roll_out("better")
            assert all(instance.serves(previous) for instance in service.instances)
            restart_for_change(service)
            return
        output = service.roll_out("good", "--bake 0s")
        assert "committed" in output, output
        service.greeting = "good"
        service.wait_serving()
        survivors = pids & {instance.pid for instance in service.instances}
        assert survivors == {"yes": pids, "restarts": set()}[cell]

    def _registration(self, service: Service, cell: str) -> None:
        assert cell == "yes"
        expected = 200, service.greeting.encode()
        service.wait("a call", lambda: get(self._gateway_port, f"/{service.name}/") == expected)

    def _bad_change(self, value: str, reason: str, service: Service, cell: str) -> None:
        with repeating(partial(self._call, service), pause_seconds=0.1):
            # The rollback ends the bake, however long health checks take to notice.
            output = service.roll_out(value, "--bake 60s --timeout 25s")
        reached = [it for it in service.instances if f"loaded <{value}>" in it.log()]
        pattern, count = {"yes": (f"rolled back.*({reason})", 1), "no": ("no instance", 0)}[cell]
        assert re.search(pattern, output), output
        assert len(reached) == count, output
        service.wait_serving(restarts_crashed=value == "crash" and service.name not in FILE_WAYS)

    def _rejection(self, service: Service, cell: str) -> None:
        """Check a rejection without ``--check``, which ``test_recipes.py`` covers."""
        if cell == "can go unnoticed without `--check`":
            output = service.roll_out("ignored", "--steps 100% --bake 0s")
            assert "committed" in output, output
            assert all(instance.serves(service.greeting) for instance in service.instances)
            check_change_arrives(service, "repaired")
            # A rejection that fails the health check is still noticed.
            cell = "yes"
        self._bad_change("", "rejected|health|confirm", service, cell)

    def _lost_member(self, service: Service, cell: str) -> None:
        if cell == "yes":
            check_change_arrives(service, "two members")
        else:
            check_cannot_start(service)

    def _rotated_token(self, service: Service, cell: str) -> None:
        assert cell == "yes"
        file = self._site.directory / "clients" / service.name / "token"
        old = file.read_text()
        output = service.shell("kvstore token rotate shop --overlap 0s > clients/shop/token")
        assert file.read_text() not in ("", old), output
        # Only the new token can bring the registrations back.
        for item in service.db.items(f"services/{service.name}/"):
            Client.of(service.db.transport).lease_revoke(item.lease)
        service.wait_registered()
        check_change_arrives(service, "new token")

    def _kill_with_candidates(self, service: Service) -> None:
        """Stop a canary before it learns of a rollback. The page exempts ``render``."""
        has_canary = follows_changes(service) and service.name != "render"
        if has_canary:
            service.start_canary("rolled back")
        for instance in service.instances:
            instance.kill()
        if has_canary:
            service.shell("kvstore rollout abort config/shop/")

    def _start_in_outage(self, service: Service, cell: str) -> None:
        if cell == "yes":
            restart(service)
            service.wait_serving()
        else:
            check_cannot_start(service)
