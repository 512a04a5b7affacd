"""Keys become environment variables, unless that is ambiguous, impossible or dangerous."""

import os

import pytest

from kvstore.tools.programs.environment import VARIABLE_BYTES_MAX, variables_of
from kvstore.tools.programs.feed import Rejected


def test_names_are_uppercased_and_values_are_kept():
    keys = {b"db/host": b"db1\n", b"a.b-c": "$(größe)\n\n".encode(), b"node/env": b"\xff"}
    expected = {"DB_HOST": "db1", "A_B_C": "$(größe)\n\n", "NODE_ENV": os.fsdecode(b"\xff")}
    assert variables_of(keys) == expected


@pytest.mark.parametrize(
    "key",
    b"path ld/preload LD-LIBRARY.PATH dyld/insert_libraries pythonpath node/options bash_env "
    b"java/tool/options _java_options https/proxy ssl/cert/file requests/ca/bundle perl5opt "
    b"kvstore/endpoints git/ssh/command".split(),
)
def test_protected_variable_cannot_be_set(key):
    with pytest.raises(Rejected, match="protected variable"):
        variables_of({key: b"x"})
    assert len(variables_of({key: b"x"}, "APP_")) == 1


def test_protection_covers_the_prefixed_name_and_can_be_lifted_by_name():
    with pytest.raises(Rejected, match="protected variable http_PROXY"):
        variables_of({b"proxy": b"x"}, "http_")
    assert variables_of({b"env": b"prod"}, allowed=["ENV"]) == {"ENV": "prod"}


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({b"db-host": b"", b"db/host": b""}, "'db-host' and 'db/host' both set DB_HOST"),
        ({b"a": b"x\0y"}, "NUL byte"),
        ({b"2fa": b""}, "invalid variable name"),
        ({"größe".encode(): b""}, "invalid variable name"),
        ({b"": b"x"}, "invalid variable name"),
        ({b"a": b"x" * (VARIABLE_BYTES_MAX - 1)}, "128 KiB"),
        ({b"a%d" % n: b"x" * 120_000 for n in range(9)}, "'a8' exceeds"),
    ],
)
def test_unusable_key_is_named(keys, message):
    with pytest.raises(Rejected, match=message):
        variables_of(keys)


def test_largest_value_is_accepted():
    assert len(variables_of({b"a": b"x" * (VARIABLE_BYTES_MAX - 2)})["A"]) == VARIABLE_BYTES_MAX - 2


def test_names_can_keep_their_case_and_stay_protected():
    keys = {b"TF_VAR_db/password": b"a", b"mode": b"b", b"MODE": b"c"}
    expected = {"TF_VAR_db_password": "a", "mode": "b", "MODE": "c"}
    assert variables_of(keys, keep_case=True) == expected
    with pytest.raises(Rejected, match="protected variable https_proxy"):
        variables_of({b"https_proxy": b"x"}, keep_case=True)


def test_references_are_expanded_once_in_any_order():
    keys = {
        b"url": b"${LOGIN}@db $HOST $$ $${HOST}",
        b"login": b"${db_user}:${EMPTY}",
        b"db/user": b"$${EMPTY}\\1\n",
        b"empty": b"",
    }
    assert variables_of(keys)["LOGIN"] == "${db_user}:${EMPTY}"
    expanded = variables_of(keys, "APP_", expand=True)
    assert expanded["APP_URL"] == "${EMPTY}\\1:@db $HOST $$ ${HOST}"


def test_long_chain_of_references_is_expanded():
    keys = {b"a%d" % n: b"${A%d}" % (n + 1) for n in range(3000)} | {b"a3000": b"end"}
    assert variables_of(keys, expand=True)["A0"] == "end"


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({b"a": b"${PATH}"}, r"A refers to \$\{PATH\} that no key sets"),
        ({b"a": b"se${cr}et"}, "A refers to a name that no key sets"),
        ({b"a": b"${A}"}, "cycle: A -> A"),
        ({b"a": b"${B}", b"b": b"${C}", b"c": b"${A}"}, "cycle: A -> B -> C -> A"),
        ({b"a": b"${B:-x}", b"b": b""}, "not of the form"),
        ({b"a": b"${B", b"b": b""}, "not of the form"),
        ({b"a": b"${B}${B}", b"b": b"x" * 70_000}, "'a' exceeds"),
        ({b"a%d" % n: b"${A%d}" % (n + 1) * 9 for n in range(30)} | {b"a30": b"x"}, "too long"),
    ],
)
def test_unusable_reference_is_named(keys, message):
    with pytest.raises(Rejected, match=message):
        variables_of(keys, expand=True, secrets=[b"se${cr}et"])
