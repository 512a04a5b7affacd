"""A plain put that makes a stored file unreadable succeeds, but can be asked about."""

from kvstore import types as t
from kvstore.documents.keys import CHECKED_PUTS_MAX, PREFIX_LEVELS_MAX
from tests.kvstore.member.api.rest.document_writes import URL, shop
from tests.kvstore.member.api.rest_readers import define
from tests.kvstore.member.rpc.keyring import READ, WRITE, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.findings import texts
from tests.support.scenario import run_scenario


def asking(*keys: str) -> t.CheckRequest:
    return t.CheckRequest([t.PutRequest(it.encode(), b"1") for it in keys])


def test_warning_predicts_whether_a_format_fails() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await client("PATCH", URL, b'{"ids": [5], "log.level": "x", "items[0]": "x"}')
        await client("PUT", "/v1/kv/whole/", b"db: {port: 5}")
        broken, formats = [], ("env", "properties")
        for name in ("shop", "whole"):
            await define(cluster.up[0], name, f"{name}/", formats=formats)
        for key in (
            *("shop/db.pin", "shop/db_pin", "shop/log/level", "shop/ids[0]", "shop/db"),
            *("shop/port/http", "whole/db.port", "shop/db.new", "shop/port", "shop/items[1]"),
            *("whole/db/port", "shop/PATH", "shop/db/PATH", "whole/PATH", "whole/db/PATH"),
        ):
            response = await cluster.up[0].call("check", asking(key))
            is_new = (await client("GET", f"/v1/kv/{key}")).status == 404
            await cluster.up[0].put(key.encode(), b"1")
            target = f"/v1/config?prefix={key.partition('/')[0]}/&format="
            failing = {
                name for name in formats if (await client("GET", target + name)).status == 409
            }
            text = "\n".join(texts(response))
            assert {name for name in formats if f"in {name} format:" in text} == failing, key
            assert text.count("cannot serve") == ("properties" in failing), key
            broken += [key] if failing else []
            if is_new:
                await client("DELETE", f"/v1/kv/{key}")
        assert len(broken) == 9

    run_scenario(work, 1)


def test_only_readable_keys_of_stored_files_are_compared() -> None:
    async def work(cluster: Cluster) -> None:
        client, host = await shop(cluster), cluster.up[0]
        await client("PUT", "/v1/kv/plain/a", b"1")
        assert texts(await host.call("check", asking("plain/a/b"))) == []
        many = asking(*(f"shop/port/{number}" for number in range(CHECKED_PUTS_MAX + 1)))
        *checked, last = texts(await host.call("check", many))
        assert len(checked) == CHECKED_PUTS_MAX
        assert last.startswith("only the first")
        await add_user(host, "writer", (WRITE, b"shop/", b"shop0"))
        await add_user(host, "reader", (READ, b"shop/", b"shop0"))
        await enable(host)
        for name, count in (("writer", 0), ("reader", 1)):
            caller = await log_in(host, name)
            response = await host.call("check", asking("shop/db.pin"), caller)
            assert len(texts(response)) == count

    run_scenario(work, 1)


def test_file_is_looked_for_only_so_deep() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        for levels, count in ((PREFIX_LEVELS_MAX, 1), (PREFIX_LEVELS_MAX + 1, 0)):
            prefix = f"{levels}/" * levels
            await client("PUT", f"/v1/config?prefix={prefix}&format=yaml", b"port: 80")
            request = asking(f"{prefix}new/app.yaml")
            request.puts[0].value = b"{"
            response = await cluster.up[0].call("check", request)
            assert len(texts(response)) == count

    run_scenario(work, 1)
