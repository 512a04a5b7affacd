"""The replacement of a wildcard address by ``service register``, ``run`` and the agent."""

import socket
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore import connect
from kvstore.cli.common.global_options import GlobalOptions
from kvstore.cli.services import agent
from kvstore.client import Client, KvError, is_transient
from kvstore.errors import ErrorKind
from kvstore.tools.programs import registration
from kvstore.tools.programs.registration import without_wildcard
from kvstore.types import Member, MemberListResponse, calls

pytest_plugins = ["kvstore.testing.fixtures"]

ROUTES = {"127.0.0.1": "127.0.0.1", "n1": "127.0.1.1", "n2": "10.0.0.7", "n3": "[fd00::7]"}
"""The source address of the route to each host."""
NEAR_AND_FAR = ["unix:///run/kvstore", "http://n1:2379", "http://unknown:2379", "http://n2:2379"]


@pytest.fixture
def routes(monkeypatch):
    def source_hosts(targets, *_):
        hosts = (host for host, _ in targets)
        return (ROUTES.get(host, "127.0.0.1") for host in hosts if host != "unknown")

    monkeypatch.setattr(registration, "_source_hosts", source_hosts)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (("0.0.0.0:80", None), ("127.0.0.1:80", None)),
        ((":80", "/up"), ("127.0.0.1:80", "/up")),
        (("*:80", "tcp"), ("127.0.0.1:80", "tcp")),
        (("[::]:80", None), ("127.0.0.1:80", None)),
        (("https://0:80", "https://0:80/up"), ("https://127.0.0.1:80", "https://127.0.0.1:80/up")),
        (("10.0.0.7:80", None), ("10.0.0.7:80", None)),
        (("web", None), ("web", None)),
    ],
)
def test_wildcard_becomes_the_address_that_reaches_the_cluster(given, expected):
    with connect(["http://127.0.0.1:1"]) as db:
        assert without_wildcard(db.transport, *given) == expected


def test_missing_route_can_be_retried(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(socket.socket, "connect", Mock(side_effect=OSError("no route")))
    with connect(["http://127.0.0.1:1"]) as db, pytest.raises(KvError, match="no route") as caught:
        without_wildcard(db.transport, "0.0.0.0:80", None)
    assert is_transient(caught.value)


@pytest.mark.parametrize(
    ("endpoint", "urls", "last", "expected", "warns"),
    [
        ("127.0.0.1", NEAR_AND_FAR, "10.0.0.9", "10.0.0.7", False),
        ("n1", ["https://n3:2379"], None, "[fd00::7]", False),
        ("n2", ["https://n3:2379"], None, "10.0.0.7", False),
        ("127.0.0.1", ["http://n1:2379"], "10.0.0.9", "127.0.0.1", False),
        ("127.0.0.1", [], "10.0.0.9", "10.0.0.9", True),
        ("127.0.0.1", [], None, "127.0.0.1", True),
        ("unknown", [], "10.0.0.9", "10.0.0.9", True),
    ],
)
def test_agent_advertises_loopback_only_as_a_last_resort(
    routes, endpoint, urls, last, expected, warns
):
    with connect([f"http://{endpoint}:1"]) as db:
        host, warning = agent._inferred_address(Client.of(db.transport), lambda: urls, last)
    assert (host, bool(warning)) == (expected, warns)


def test_agent_lists_the_members_with_its_default_token(monkeypatch, tmp_path):
    monkeypatch.setattr(
        agent, "connect_service", lambda given: nullcontext(Mock(transport=given.token))
    )
    monkeypatch.setattr(agent, "advertised_urls", {"default": NEAR_AND_FAR}.get)
    file = Path(tmp_path, "token")
    file.write_text("default")
    options = GlobalOptions._make(None for _ in GlobalOptions._fields)._replace(token="revoked")
    assert agent._advertised_urls(options, file) == NEAR_AND_FAR
    assert agent._advertised_urls(options, None) == []


@pytest.mark.parametrize(
    ("failure", "expected"),
    [(ErrorKind.NO_LEADER, "10.0.0.7:80"), (ErrorKind.PERMISSION_DENIED, "127.0.0.1:80")],
    ids=["outage", "denied"],
)
def test_registration_waits_for_a_member_list_that_it_can_get(
    routes, db, run, monkeypatch, failure, expected
):
    invoke, failures, written = db.transport.invoke, [failure], []

    async def list_members(call, request, **options):
        if call is not calls.MEMBER_LIST:
            written.append(repr(request))
            return await invoke(call, request, **options)
        if failures:
            raise failures.pop().error()
        return MemberListResponse(members=[Member(clientURLs=tuple(NEAR_AND_FAR))])

    monkeypatch.setattr(db.transport, "invoke", list_members)
    options = ("--name=web", "--address=:80", "--drain-timeout=0s")
    code, _, error = run("service", "register", *options, "true")
    assert code == 0
    assert error.count("in place of the wildcard") == 1
    assert f"registering {expected} in place" in error
    assert any(f"services/web/{expected}" in each for each in written)
