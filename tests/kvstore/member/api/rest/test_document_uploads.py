"""A document write that was not meant as sent is rejected, or warns."""

import pytest

from kvstore.documents.parsing.flattened import is_flattened
from tests.kvstore.member.api.rest.document_writes import (
    JSON,
    MERGED,
    SHOP,
    URL,
    YAML,
    changes,
    shop,
)
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario

FORM = "application/x-www-form-urlencoded"
MULTIPART = b'--x\r\nContent-Disposition: form-data; name="f"\r\n\r\na=1\r\n--x--\r\n'


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("env", "A=1\nB=2"),
        ("env", "HOST=db\nPORT=1"),
        ("env", "URL=http://db/\nexport PORT=1"),
        ("env", "A=1 # why\nB=2"),
        ("env", "# Settings\nA=1"),
        ("properties", "a=1\nb=2"),
        ("properties", "db.host = db\ndb.user = shop"),
        ("properties", "name=shop\n# The port\nport=1"),
        ("ini", "name=shop\n[db]\nhost=a"),
        ("ini", "[db]\n; why\nhost=a"),
        ("toml", "a = 1 # why\nb = 2"),
        ("yaml", "a: 1 # why\nb: 2"),
        ("yaml", "---\na: 1"),
    ],
)
def test_joined_lines_are_recognized(name: str, text: str) -> None:
    assert is_flattened(text.replace("\n", "").encode(), name)


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("env", "A=1"),
        ("env", "KEY=YWJjZA=="),
        ("env", 'ARGS="A=1 B=2"'),
        ("env", "URL=postgres://db/shop?sslmode=require&USER=a"),
        ("env", "OPTS=-Xmx1g -DLOG_LEVEL=debug"),
        ("env", "RUST_LOG=shop=debug"),
        ("properties", "url=jdbc:h2:mem:shop;db.close=1"),
        ("properties", "dn=cn=admin,dc=example"),
        ("ini", "url=http://db/#a=b"),
        ("toml", 'a = "b # c = d"'),
        ("yaml", "db: {host: db1, port: 5432}"),
        ("yaml", "port: 80 # the default"),
        ("yaml", '{"a": "b # c: d"}'),
    ],
)
def test_single_line_is_not_mistaken_for_joined_lines(name: str, line: str) -> None:
    assert not is_flattened(line.encode(), name)


def test_forms_parts_and_joined_lines_are_rejected() -> None:
    async def work(cluster: Cluster) -> None:
        client, properties = await shop(cluster), f"{URL}&format=properties"
        for target, body, headers in [
            (properties, MULTIPART, {"Content_Type": "multipart/form-data; boundary=x"}),
            (properties, MULTIPART, {"Content_Type": "text/plain"}),
            (YAML, SHOP[9:], {"Content_Range": "bytes 9-78/79"}),
            (YAML, b"port: 80 # whydb: 1", {"Content_Type": FORM}),
            (YAML, SHOP.replace(b"\n", b""), {"Content_Type": FORM}),
            # Only the stored names show that this had two lines.
            (properties, b"name=shopport=80", {"Content_Type": FORM}),
        ]:
            response = await client("PUT", target, body, **headers)
            assert (response.status, "curl -T" in response.json["message"]) == (400, True), body
        assert (await client("GET", JSON)).body == MERGED
        for target, body in [(YAML, SHOP), (JSON, MERGED.strip())]:
            assert changes(await client("PUT", target, body, Content_Type=FORM)) == []

    run_scenario(work, 1)


@pytest.mark.parametrize(
    ("properties", "yaml"),
    [
        (b"regions[0]=eu\nregions[1]=us\n", b"regions: [eu, us]\n"),
        (b"db.hosts[0].name=a\ndb.hosts[1].name=b\n", b"db: {hosts: [{name: a}, {name: b}]}\n"),
        (b"db.host=a\ndb.user=b\n", b"db: {host: a, user: b}\n"),
    ],
)
def test_other_spelling_of_a_property_is_not_a_deletion(properties: bytes, yaml: bytes) -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)

        async def status(name: str, body: bytes) -> int:
            return (await client("PUT", f"/v1/config?prefix=new/&format={name}", body)).status

        flat = properties + b"name=shop\n"
        for name, body in [
            ("properties", flat),
            ("yaml", yaml + b"name: shop"),
            ("properties", flat),
        ]:
            assert await status(name, body) == 200
        assert await status("yaml", b"name: shop\n") == 409

    run_scenario(work, 1)


def test_line_that_may_hide_assignments_is_rejected_under_a_new_prefix() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        for number, (body, status) in enumerate(
            [
                (b"name=shopport=80", 400),
                (b"name: shopport: 80", 400),
                (b"name=shopport=80\n", 200),
                (b"key=YWJjZA==", 200),
                (b"url=http://db/?a=1&b=2", 200),
            ]
        ):
            target = f"/v1/config?prefix=new{number}/&format=properties"
            assert (await client("PUT", target, body, Content_Type=FORM)).status == status, body

    run_scenario(work, 1)


def test_other_names_of_yaml_and_repeated_ini_names_are_accepted() -> None:
    async def work(cluster: Cluster) -> None:
        client, yml = await shop(cluster), f"{URL}&format=yml"
        assert changes(await client("PUT", yml, SHOP)) == []
        assert (await client("GET", yml)).body == (await client("GET", YAML)).body
        for name in ("text/yaml", "text/x-yaml", "application/x-yaml", "application/a+yaml"):
            assert changes(await client("PUT", URL, SHOP, Content_Type=name)) == []
        target = "/v1/config?prefix=wsgi/&format="
        written = await client("PUT", f"{target}ini", b"[uwsgi]\nenv=A=1\nchdir=/\nenv=B=2\n")
        (warning,) = written.json["warnings"]
        assert warning.endswith("one list in uwsgi/env")
        expected = {"uwsgi": {"env": ["A=1", "B=2"], "chdir": "/"}}
        assert (await client("GET", f"{target}json")).json == expected

    run_scenario(work, 1)


def test_mask_is_not_stored_without_a_secret_policy() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        for body in (b'{"new": "********"}', b'{"new": ["********"]}'):
            for method, target in [("PATCH", URL), ("PUT", JSON), ("PUT", f"{JSON}&prune=false")]:
                assert (await client(method, target, body)).status == 400
        kept = await client("PUT", YAML, SHOP.replace(b"007", b"********"))
        assert kept.json["warnings"] == ["keeping the stored values of masked keys: shop/db/pin"]
        assert changes(await client("PATCH", URL, b'{"port": "********"}')) == []
        assert (await client("GET", JSON)).body == MERGED

    run_scenario(work, 1)


def test_policy_changes_and_reverts_reject_conditions() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        revision = (await client("GET", JSON)).revision
        await client("PUT", "/v1/policies/shop/", b'{"quota_bytes": 100000}')
        await client("PATCH", URL, b'{"port": 81}')
        for method, target, body in [
            ("PUT", "/v1/policies/shop/", b"{}"),
            ("PATCH", "/v1/policies/shop/", b'{"quota_bytes": 0}'),
            ("DELETE", "/v1/policies/shop/", b""),
            ("POST", f"/v1/revert/shop/?revision={revision}", b""),
        ]:
            for header in ({"If_Match": '"1"'}, {"If_None_Match": "*"}):
                assert (await client(method, target, body, **header)).status == 400
        assert (await client("GET", "/v1/policies/shop/")).json["quota_bytes"] == 100000
        assert (await client("GET", JSON)).json["port"] == 81

    run_scenario(work, 1)
