"""A client gets one password per window past the gate, and affects no other client."""

import pytest

from kvstore.util import password_gate
from kvstore.util.password_gate import WINDOW_SECONDS, PasswordGate


def test_second_password_shuts_out_only_its_client_until_the_window_ends() -> None:
    gate = PasswordGate()
    passwords = [b"a", b"a", b"b", b"a", b"b"]
    assert [gate.admits("ann", each, 5.0) for each in passwords] == [True] * 2 + [False] * 3
    assert gate.admits("bob", b"b", 5.0)
    assert not gate.admits("ann", b"a", 5.0 + WINDOW_SECONDS / 2)
    assert gate.admits("ann", b"b", 5.0 + WINDOW_SECONDS)


def test_full_window_admits_no_further_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(password_gate, "CLIENTS_MAX", 2)
    gate = PasswordGate()
    assert [gate.admits(client, b"a", 0.0) for client in "xyzx"] == [True, True, False, True]
