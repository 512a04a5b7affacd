"""Templates read keys and instances, and fail with a location instead of guessing."""

import threading

import pytest

from kvstore.tools.programs import host_names, template
from kvstore.tools.programs.feed import Rejected
from tests.e2e.processes import wait_for

KEYS = {b"a/x": b"1\n", b"a/y": "{{ größe }}".encode(), b"doc": b"items: [1, 2]"}
INSTANCES = {
    b"services/web/2": b'{"address": "b:2", "weight": 3}',
    b"services/web/1": b"a:1",
    b"services/web/3": b'{"address": "c:3", "draining": true}',
    b"services/web/4": b"d:4; include other.conf",
}


@pytest.fixture
def load(tmp_path):
    def load(source):
        (tmp_path / "t.j2").write_bytes(source.encode())
        return template.Template(tmp_path / "t.j2")

    return load


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('{{ key("a/x") }};{{ key("a/y") }};{{ key("b", 5) }}\r\n', "1;{{ größe }};5\r\n"),
        ('{% for k, v in keys("a/").items() %}{{ k }}{% endfor %}\n', "xy\n"),
        ('{{ (key("doc") | parse).items | sum }}', "3"),
        (
            '{% for i in service("web") %}{{ i.address }}*{{ i.weight }} {% endfor %}',
            "a:1*1 b:2*3 ",
        ),
        ('{{ service("none") | length }}', "0"),
    ],
)
def test_output(load, source, expected):
    assert load(source).render(KEYS, INSTANCES) == expected.encode()


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (b"a:1", "a:1 a:1 False"),
        (b"http://a:1/", "http://a:1/ a:1 False"),
        (b"https://a", "https://a a:443 True"),
        (b'{"address": "[::1]:2", "protocol": "grpcs"}', "[::1]:2 [::1]:2 True"),
    ],
)
def test_address_stays_as_registered_beside_its_parts(load, value, expected):
    source = '{% set i = service("web")[0] %}{{ i.address }} {{ i.host_port }} {{ i.uses_tls }}'
    assert load(source).render({}, {b"services/web/1": value}) == expected.encode()


RESOLVABLE = '{{ service("web", resolvable=true) | map(attribute="name") | join }}'
NAMED = {b"services/web/1": b"a:1", b"services/web/2": b"b:2"}


@pytest.mark.parametrize(
    ("known", "more", "expected", "warnings"),
    [
        ("ab", {}, b"12", 0),
        ("b", {}, b"2", 1),
        ("", {b"services/web/3": b"[::1]:3"}, b"3", 2),
        pytest.param("", {}, b"12", 0, id="DNS is down"),
    ],
)
def test_instance_that_does_not_resolve_is_skipped_loudly(
    load, monkeypatch, known, more, expected, warnings
):
    lines: list[str] = []
    page = load(RESOLVABLE * 2)
    monkeypatch.setattr(template, "log", lines.append)
    monkeypatch.setattr(host_names, "WAIT_SECONDS", 60)
    page.host_names = host_names.HostNames(known.__contains__)
    assert page.render({}, NAMED | more) == expected * 2
    assert sum("does not resolve" in line for line in lines) == warnings


@pytest.mark.parametrize("is_slow", [False, True])
def test_skipped_instance_returns_once_its_name_resolves(load, monkeypatch, is_slow):
    fixed, page = threading.Event(), load(RESOLVABLE)
    instances = {b"services/web/1": b"a:1", b"services/web/2": b"10.0.0.2:2"}
    monkeypatch.setattr(host_names, "WAIT_SECONDS", 0)
    monkeypatch.setattr(host_names, "REFRESH_SECONDS", 0)
    page.host_names = host_names.HostNames(lambda _: fixed.wait(60 if is_slow else 0))
    assert (page.render({}, instances), page.host_names.poll()) == (b"2", False)
    fixed.set()
    wait_for("the lookups", page.host_names.poll, 60, interval=0.002)
    assert page.render({}, instances) == b"12"


def test_concurrent_lookups_are_limited(monkeypatch):
    release, begun = threading.Event(), []

    def resolves(name: str) -> bool:
        begun.append(name)
        return release.wait(60)

    monkeypatch.setattr(host_names, "WAIT_SECONDS", 0)
    names = host_names.HostNames(resolves)
    hosts = [f"host-{number}" for number in range(host_names.LOOKUPS_MAX + 1)]
    assert names.unresolved(hosts) == set(hosts)
    wait_for("the lookups", lambda: len(begun) >= host_names.LOOKUPS_MAX, 60, interval=0.002)
    assert len(begun) == host_names.LOOKUPS_MAX
    release.set()
    wait_for("the lookups", lambda: not names.unresolved(hosts), 60, interval=0.002)


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ('\n{{ key("b") }}', "t.j2:2: key 'b' does not exist"),
        ("{{ db.host }}", "'db' is undefined; read a key with"),
        ('{{ (key("doc") | parse).rps }}', "no attribute 'rps'"),
        ('{{ (key("doc") | parse).values }}', "cannot print a function"),
        ("\n\n{% if %}", "t.j2:3: Expected an expression"),
        ('{% include "other" %}', "cannot load other files"),
        ("{{ key.__self__ }}", "unsafe"),
        ('{{ "x" * 10**9 }}', r"result of \* is too large"),
        ("{{ 9 ** 99999 }}", r"result of \*\* is too large"),
        ('{% for _ in range(17) %}{{ "x" * 2**20 }}{% endfor %}', "exceeds the limit of 16 MiB"),
    ],
)
def test_error(load, source, message):
    with pytest.raises(Rejected, match=message):
        load(source).render(KEYS, {})


def test_time_is_limited(load, monkeypatch):
    monkeypatch.setattr(template, "RENDER_SECONDS_MAX", -1)
    with pytest.raises(Rejected, match="rendering took more than"):
        load("{% for _ in range(9) %}{% endfor %}").render({}, {})


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('{{ key("service") }}', []),
        ('{{ service("b") + service("a") + service("b") }}', [b"services/a/", b"services/b/"]),
        ('{{ service("a") + service(key("b")) }}', [b"services/"]),
        ('{% set find = service %}{{ find("a") }}', [b"services/"]),
    ],
)
def test_only_the_services_in_use_are_followed(load, source, expected):
    assert load(source).service_prefixes == expected
