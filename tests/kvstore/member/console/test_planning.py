"""The console plans an import with the planner of ``kvstore apply``."""

import json
import re
from base64 import b64decode

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.client.lowlevel import run
from kvstore.documents.planning.safeguards import beyond_prefix
from kvstore.errors import ConfigError
from kvstore.member.console import planning


class PagedStore:
    """Serves one key per page."""

    def __init__(self, values, policies=()):
        self.values = values
        self.policies = list(policies)

    async def __call__(self, row, request):
        if isinstance(request, t.PolicyListRequest):
            return t.PolicyListResponse(policies=self.policies)
        keys = sorted(
            k for k in self.values if k.startswith(request.prefix) and k >= request.from_key
        )
        page = [t.PastKey(k, t.KeyVersion(2, value=self.values[k], version=1)) for k in keys[:1]]
        return t.PrefixStateResponse(revision=2, keys=page, next_key=b"".join(keys[1:2]))


def plan_import(store, prefix, keys, **fields):
    request_type, rule = planning._RULES["import"]
    return json.loads(msgspec.json.encode(run(rule(store, request_type(prefix, keys, **fields)))))


def changes(entries):
    return {b64decode(entry["key"]): entry["change"] for entry in entries}


def test_type_markers_go_with_their_key():
    store = PagedStore({b"a/port": b"80", b"a/.types/port=number/": b""})
    plan = plan_import(
        store, b"a/", [(b"port", b"80")], hints=[(b"port", "string")], has_types=True
    )
    assert changes(plan["entries"]) == {b"a/port": "retyped"}
    [entry] = plan["entries"]
    assert changes(entry["markers"]) == {b"a/.types/port=number/": "deleted"}
    assert entry["hint"] == "string"


def test_unsent_values_and_skipped_files_keep_their_keys():
    store = PagedStore(dict.fromkeys([b"a/same", b"a/sub/x", b"a/gone"], b"1"))
    plan = plan_import(store, b"a/", [(b"same", None)], skipped=["sub/"], prune=True)
    assert changes(plan["entries"]) == {b"a/gone": "deleted"}
    assert list(map(b64decode, plan["protected"])) == [b"a/sub/x"]
    with pytest.raises(ConfigError, match="preview again"):
        plan_import(store, b"a/", [(b"missing", None)])


def test_import_warns_about_a_pruned_secret_and_lost_digits():
    store = PagedStore({b"a/pin": b"hunter2"}, policies=[t.Policy(b"a/pin", secret=True)])
    fields = {"hints": [(b"version", "number")], "has_types": True}
    secret, digits = plan_import(store, b"a/", [(b"version", b"1.20")], prune=True, **fields)[
        "warnings"
    ]
    assert secret.startswith("this deletes the secret a/pin;")
    assert digits.startswith("a/version: JSON and YAML")
    assert plan_import(store, b"a/", [(b"version", b"1.21")], **fields)["warnings"] == []


def test_stored_keys_are_read_up_to_the_limit(monkeypatch):
    monkeypatch.setattr(planning, "KEYS_MAX", 2)
    store = PagedStore(dict.fromkeys([b"a/1", b"a/2", b"b"], b"1"))
    assert plan_import(store, b"", [(b"a/3", b"1")])["entries"]
    with pytest.raises(ConfigError, match="choose a longer prefix"):
        plan_import(store, b"", [(b"c", b"1")])


def test_advice_does_not_assume_a_command_line():
    store = PagedStore({b"app/db": b"1", b"app-dev/db": b"1"})
    with pytest.raises(ConfigError) as raised:
        plan_import(store, b"app", [(b"/db", b"1")], prune=True)
    keys = [(b"db/port", b"1"), (b"pin", t.MASK), (b"a/b", b"x")]
    plan = plan_import(store, b"app/", keys, hints=[(b"a/b", "::0")], has_types=True, masked=True)
    assert len(plan["warnings"]) == 2
    for message in (str(raised.value), *plan["warnings"]):
        assert "--" not in re.sub(r"'kvstore [^']+'", "", message)


NAMES = st.sets(st.sampled_from([b"", b"port", b"1", b"2/a", b"/port", b"-dev/port", b".a", b"_"]))


@given(st.sampled_from([b"app", b"app/", b"app.", b"v1", "é".encode()]), NAMES, NAMES)
@example(b"app", {b"/port"}, {b"-dev/port"})
def test_missing_slash_guard_matches_the_command_line(prefix, wanted, stored):
    store = PagedStore({prefix + name: b"1" for name in stored})
    keys = [(name, b"1") for name in wanted]
    if beyond_prefix(prefix, wanted, stored):
        with pytest.raises(ConfigError, match="no trailing slash"):
            plan_import(store, prefix, keys, prune=True)
    else:
        assert len(plan_import(store, prefix, keys, prune=True)["entries"]) == len(wanted ^ stored)
