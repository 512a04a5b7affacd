"""Templates read keys and instances, and fail with a location instead of guessing."""

from __future__ import annotations

import pytest

from kvstore.tools.programs import template
from kvstore.tools.programs.feed import Rejected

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
