"""``service drain`` lasts until ``--undo``, however often a supervised program restarts."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from kvstore.client import Registration, UnreachableError
from kvstore.errors import Code
from kvstore.tools.programs.registrar import Registrar
from kvstore.types import calls
from tests.e2e.processes import wait_for

pytest_plugins = ["kvstore.testing.fixtures"]

type Run = Callable[..., tuple[int, bytes, str]]
KEY = "services/web/a"
DRAIN = ("service", "drain", "web", "a")
UNDO = (*DRAIN, "--undo")


@pytest.fixture
def log() -> list[str]:
    return []


@pytest.fixture
def registrar(db: Any, log: list[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Registrar]:
    monkeypatch.setattr("kvstore.tools.programs.registrar.DEREGISTER_SECONDS", 60)
    monkeypatch.setattr("kvstore.tools.programs.program_registration.READ_SECONDS", 60)
    options: dict[str, Any] = {"instance": "a", "ttl": 60, "drain_timeout": 5, "health": ""}
    registrar = Registrar(db, "web", address="127.0.0.1:1", log=log.append, **options)
    register(registrar)
    yield registrar
    registrar.deregister()


def register(registrar: Registrar) -> None:
    registrar.register()
    wait_for("the registration", lambda: registrar.is_registered, 60.0)


def is_drained(db: Any) -> bool:
    assert db.get(KEY).version == 1, "the first write already has the right state"
    (instance,) = db.instances("web")
    return bool(instance.draining)


@pytest.mark.parametrize(
    "stop", [Registrar.drain, Registrar.deregister, lambda each: each.fail("crashed")]
)
def test_drain_outlasts_restarts_until_it_is_undone(
    run: Run, db: Any, registrar: Registrar, log: list[str], stop: Callable[[Registrar], None]
) -> None:
    assert run(*DRAIN)[0] == 0
    for _ in range(2):
        stop(registrar)
        register(registrar)
        assert is_drained(db)
    assert log == 2 * ["web/a stays drained until 'kvstore service drain --undo'"]
    assert run(*UNDO)[0] == 0
    assert db.get(KEY).value == b"127.0.0.1:1"
    stop(registrar)
    register(registrar)
    assert not is_drained(db)


def test_leave_lasts_only_until_the_restart(run: Run, db: Any, registrar: Registrar) -> None:
    assert run("service", "leave", "web", "a")[0] == 0
    registrar.drain()
    register(registrar)
    assert not is_drained(db)


@pytest.mark.parametrize(("before", "during"), [(UNDO, DRAIN), (DRAIN, UNDO)])
def test_command_during_the_restarts_own_drain_counts(
    run: Run,
    db: Any,
    registrar: Registrar,
    monkeypatch: pytest.MonkeyPatch,
    before: tuple[str, ...],
    during: tuple[str, ...],
) -> None:
    original = Registration.leave

    def leave(*arguments: Any, **options: Any) -> list[str]:
        pending = original(*arguments, **options)
        assert run(*during)[0] == 0
        return pending

    monkeypatch.setattr(Registration, "leave", leave)
    assert run(*before)[0] == 0
    registrar.drain()
    register(registrar)
    assert is_drained(db) == (during == DRAIN)


def test_known_drain_outlasts_a_restart_that_cannot_read_the_key(
    run: Run, db: Any, registrar: Registrar, monkeypatch: pytest.MonkeyPatch
) -> None:
    original = db.transport.invoke

    def invoke(call: Any, *arguments: Any, **options: Any) -> Any:
        if call is calls.RANGE:
            raise UnreachableError(Code.UNAVAILABLE, "gone")
        return original(call, *arguments, **options)

    assert run(*DRAIN)[0] == 0
    wait_for("the watch shows the drain", lambda: registrar.has_manual_drain, 60.0)
    with monkeypatch.context() as patch:
        patch.setattr(db.transport, "invoke", invoke)
        registrar.deregister()
    register(registrar)
    assert is_drained(db)


@pytest.mark.parametrize("is_restored", [True, False])
def test_deregistration_ends_the_drain(
    run: Run, db: Any, registrar: Registrar, monkeypatch: pytest.MonkeyPatch, is_restored: bool
) -> None:
    pause = 0.01 if is_restored else 600
    monkeypatch.setattr("kvstore.client.recipes.ephemeral_key.RETRY_SECONDS", pause)
    assert run(*DRAIN)[0] == 0
    registrar.drain()
    register(registrar)
    assert run("service", "deregister", "web", "a")[0] == 0
    if is_restored:
        wait_for("the key is restored", lambda: db.get(KEY), 60.0)
        assert not is_drained(db)
    registrar.drain()
    register(registrar)
    assert not is_drained(db)
