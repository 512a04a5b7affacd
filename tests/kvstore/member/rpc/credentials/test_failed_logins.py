"""Failed logins are logged, counted and slowed, and lock nobody out."""

import asyncio
import logging
from typing import Any

import pytest

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials import failed_logins
from kvstore.member.rpc.credentials.failed_logins import FailedLogins
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import FAILED, error_of, set_up
from tests.kvstore.member.rpc.keyring import basic, log_in
from tests.support.cluster import Cluster
from tests.support.scenario import scenario
from tests.support.virtual_loop import run_virtual

TOKEN = "kvs_" + "a" * 52


async def delay_of(
    failures: FailedLogins, name: str, address: str, seconds: float | None = None
) -> float:
    loop, responded = asyncio.get_running_loop(), asyncio.Event()
    start = loop.time()
    failures.reject(name, CallContext(address=address, timeout_seconds=seconds), responded.set)
    await responded.wait()
    return round(loop.time() - start, 2)


def test_delay_grows_by_address_and_by_name_and_is_forgotten() -> None:
    run_virtual(fail_repeatedly, 2 * failed_logins.FORGET_SECONDS)


async def fail_repeatedly(_: object) -> None:
    failures = FailedLogins(asyncio.get_running_loop())
    expected = [0, 0, 0, 0.25, 0.5, 1, 2, 2]
    assert [await delay_of(failures, f"user{n}", "here") for n in range(8)] == expected
    assert [await delay_of(failures, "root", f"10.0.0.{n}") for n in range(8)] == expected
    assert [await delay_of(failures, "root", "here", timeout) for timeout in (2, 60)] == [0.25, 2]
    assert await delay_of(failures, "ann", "elsewhere") == 0
    await asyncio.sleep(failed_logins.FORGET_SECONDS)
    assert await delay_of(failures, "root", "here") == 0


def test_memory_and_log_are_bounded(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail(_: object) -> None:
        failures = FailedLogins(asyncio.get_running_loop())
        responses: list[None] = []
        for name in [TOKEN, "a\nb" * 100, *["root"] * 28]:
            failures.reject(name, CallContext(address="here"), lambda: responses.append(None))
        assert len(responses) == 30 - 5
        for number in range(5):
            await delay_of(failures, f"user{number}", f"10.0.0.{number}")
        await asyncio.sleep(failed_logins.LINES_SECONDS + 1)
        assert (len(responses), failures.total) == (30, 35)
        assert await delay_of(failures, "root", "here") == 0

    monkeypatch.setattr(failed_logins, "TRACKED_MAX", 10)
    monkeypatch.setattr(failed_logins, "DELAYED_MAX", 5)
    with caplog.at_level(logging.WARNING, "kvstore.auth"):
        run_virtual(fail, 600)
    lines = [each.getMessage() for each in caplog.records if each.name == "kvstore.auth"]
    assert lines[0] == "failed login as '(a token)' from here"
    assert lines[1] == "failed login as '" + r"a\nb" * 42 + r"a\n' from here"
    assert lines[19:] == [
        "failed login as 'root' from here",
        "15 more failed logins in the last minute",
        "failed login as 'root' from here",
    ]


@scenario(size=1)
async def test_every_kind_of_failure_is_slowed_but_a_correct_password_is_not(
    cluster: Cluster,
) -> None:
    host, root = cluster[0], await set_up(cluster)
    loop = asyncio.get_running_loop()
    await host.call("user_add", t.AuthUserAddRequest("cert", "", t.UserAddOptions(True)), root)
    session = await log_in(host, "root")

    def attempt(name: str, password: str) -> asyncio.Future[object]:
        request = t.AuthenticateRequest(name, password)
        return asyncio.ensure_future(error_of(host, "authenticate", request, CallContext()))

    assert await asyncio.gather(*[attempt("root", f"guess{n}") for n in range(7)]) == [FAILED] * 7
    pending: list[asyncio.Future[Any]] = [
        attempt("root", "wrong"),
        attempt("absent", "wrong"),
        attempt("cert", "wrong"),
        attempt("admin", TOKEN),
        loop.create_task(RestClient(host, basic("root", "wrong"))("GET", "/v1/kv/k")),
        loop.create_task(
            error_of(host, "change_own_password", t.OwnPasswordRequest("wrong", "new"), session)
        ),
    ]
    await asyncio.sleep(0.5)
    await log_in(host, "root")
    assert not any(each.done() for each in pending)
    await asyncio.gather(*pending)
    assert host.service.handlers.backend.authorizer.failed_logins.total == 13
