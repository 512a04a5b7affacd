"""The replacement of a wildcard address by ``service register``."""

import socket
from unittest.mock import Mock

import pytest

from kvstore import connect
from kvstore.client import KvError, is_transient
from kvstore.tools.programs.registration import without_wildcard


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
def test_wildcard_becomes_the_address_that_reaches_the_cluster(given, expected, capsys):
    with connect(["http://127.0.0.1:1"]) as db:
        assert without_wildcard(db.transport, *given) == expected
    assert (expected[0] in capsys.readouterr().err) == (given != expected)


def test_missing_route_can_be_retried(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(socket.socket, "connect", Mock(side_effect=OSError("no route")))
    with connect(["http://127.0.0.1:1"]) as db, pytest.raises(KvError, match="no route") as caught:
        without_wildcard(db.transport, "0.0.0.0:80", None)
    assert is_transient(caught.value)
