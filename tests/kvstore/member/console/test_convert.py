"""Tests for the console's conversion of key files."""

import asyncio
import json
import subprocess
import sys
import threading
from base64 import b64encode

import pytest

from kvstore.documents.parsing.key_file import Document, write_document
from kvstore.errors import Code, KvError
from kvstore.member.api.response import HttpStatusError
from kvstore.member.console import convert
from kvstore.member.console.convert import PENDING_MAX, Converter
from kvstore.routes.callers.api_keys import hash_of_key


def test_parse_and_render_round_trip():
    text = write_document(Document(b"a/", {b"\xff": b"\0", b"b": b"1\n2\n"}, is_exact=True))
    keys = asyncio.run(Converter().parse(text, "a.yaml")).body
    assert json.loads(keys)["keys"] == [["Yg==", "MQoyCg=="], ["/w==", "AA=="]]
    assert asyncio.run(Converter().render(keys)).body == text


@pytest.mark.parametrize(
    "body", [b"", b"\0GITCRYPT\0\xff", b"prefix: [", b'{"prefix": "%", "keys": [[]]}']
)
def test_invalid_input_is_a_bad_request(body):
    for conversion in (Converter().parse(body, "a.yaml"), Converter().render(body)):
        with pytest.raises(KvError) as raised:
            asyncio.run(conversion)
        assert raised.value.code is Code.INVALID_ARGUMENT


def test_undecodable_file_needs_an_encoding():
    result = json.loads(asyncio.run(Converter().parse(b"\xff", "a.yaml")).body)
    assert result["needs_encoding"]
    assert result["problem"].startswith("a.yaml: line 1 is not UTF-8")


def test_conversions_run_off_the_loop_and_are_bounded(monkeypatch):
    started, release = threading.Event(), threading.Event()

    def block(body):
        started.set()
        assert release.wait(30)
        return body

    async def main():
        converter = Converter()
        running, *queued = [asyncio.create_task(converter.render(b"")) for _ in range(PENDING_MAX)]
        await asyncio.to_thread(started.wait)
        # Its thread is still busy, so cancellation must not free the slot.
        running.cancel()
        await asyncio.wait([running])
        with pytest.raises(HttpStatusError) as raised:
            await converter.render(b"")
        assert raised.value.status == 429
        release.set()
        await asyncio.gather(*queued)
        assert (await converter.render(b"next")).body == b"next"

    monkeypatch.setattr(convert, "_render", block)
    asyncio.run(main())


@pytest.mark.long
def test_folder_rules_are_imported_lazily():
    code = "import sys, kvstore.member.server.console\n"
    code += "sys.exit('kvstore.changes.folders' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


def apply_rule(name, request):
    body = json.dumps(request).encode()
    return json.loads(asyncio.run(Converter().apply_rule(name, body)).body)


def test_folder_rules_are_those_of_the_command_line():
    a, a_b, line = "YQ==", "YS9i", "MQo="  # a, a/b and "1\n"
    assert apply_rule("paths", [a_b, a]) == ["a/b", "a/%value"]
    assert apply_rule("suffixes", [a, line]) == ["", "%exact"]
    assert apply_rule("skipped", ["a", ".git", "a~"]) == {
        ".git": ["hidden", True],
        "a~": ["backup or system file", False],
    }
    for is_exact, value in ((False, "MQ=="), (True, line)):
        folder = {"files": {"a/%value": line}, "exact": is_exact}
        assert apply_rule("keys", folder) == {"a/%value": [a, value]}


@pytest.mark.parametrize(
    ("name", "body", "message"),
    [
        ("keys", {"files": {"100%": ""}, "exact": False}, "invalid escape"),
        ("paths", {}, "Expected `array`"),
        ("other", [], "unknown conversion"),
    ],
)
def test_invalid_folder_request_names_the_problem(name, body, message):
    with pytest.raises(KvError, match=message):
        apply_rule(name, body)


def test_consumer_gets_the_hash_of_a_new_key():
    def add_key(**fields):
        body = json.dumps(fields).encode()
        return json.loads(asyncio.run(Converter().apply_rule("consumer-key", body)).body)

    first = add_key(groups=["shop.callers"])
    second = add_key(document=b64encode(first["document"].encode()).decode(), note="second")
    assert "shop.callers" in second["document"]
    for each in (first, second):
        assert hash_of_key(each["key"]) in second["document"]
        assert each["key"] not in second["document"]
    with pytest.raises(KvError, match="expected a date"):
        add_key(expires="soon")


def test_consumer_keys_are_listed_and_removed():
    def convert(name, document, **fields):
        body = json.dumps({"document": b64encode(document.encode()).decode(), **fields}).encode()
        return json.loads(asyncio.run(Converter().apply_rule(name, body)).body)

    added = convert("consumer-key", "groups: [a]\n", note="laptop")
    [key] = convert("consumer-keys", added["document"])["keys"]
    assert (key["id"], key["note"]) == (hash_of_key(added["key"])[:8], "laptop")
    removed = convert("consumer-without-key", added["document"], id=key["id"])["document"]
    assert convert("consumer-keys", removed) == {"keys": []}
    with pytest.raises(KvError, match="no key has this ID"):
        convert("consumer-without-key", removed, id=key["id"])
