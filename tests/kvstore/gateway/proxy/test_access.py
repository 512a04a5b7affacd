"""No spelling of a request skips an access rule, and ``explain`` agrees with the proxy."""

import asyncio
import json
import re
from itertools import product
from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.dry_run import build_request_head, named_consumer
from kvstore.routes.explain import explain
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.table.policy import Rules
from kvstore.routes.table.routes import GatewayRoute
from tests.kvstore.gateway.delegated import EMPTY, apply, register
from tests.kvstore.gateway.messages import Message, encode
from tests.kvstore.gateway.support import (
    FakeInstance,
    Gateway,
    Reader,
    Writer,
    echo_request,
    gateway,
)

KEYS = {name: new_key(name.encode().ljust(RANDOM_BYTES)) for name in ("x", "y", "xy")}
"""The API key of each caller. The letters of its name are its groups."""
CONSUMERS = {
    f"gateway/consumers/{name}".encode(): json.dumps(
        {"groups": list(name), "keys": [{"sha256": hash_of_key(key)}]}
    ).encode()
    for name, key in KEYS.items()
}
SPELLINGS = (("web", ""), ("web.internal", ""), ("gateway", "/web"))
FIELDS: dict[str, list[object]] = {
    "service": ["web", "web", "web", "shop"],
    "host": [None, "web", "web.internal", ["web", "web.internal"], "*.internal", "site.test"],
    "path": [None, "/a/*", "/a/*", "/a/b", "/{id}/b", "/web/a/*"],
    "methods": [None, None, "GET", "DELETE"],
    "allow": [None, "anyone", {"groups": ["x"]}, {"groups": ["y"]}, {"consumers": ["xy"]}],
}
NARROWER = {("/a/b", "/a/*"), ("/a/b", "/{id}/b")}
"""The paths in ``FIELDS`` that another one contains."""


def random_routes(rng: Random) -> list[GatewayRoute]:
    documents = [
        {field: value for field, values in FIELDS.items() if (value := rng.choice(values))}
        for _ in range(rng.randrange(1, 5))
    ]
    sources = list(map(json.dumps, documents))
    if rng.random() < 0.9:
        allow = rng.choice(["", "allow: {groups: [x]}", *["allow: {consumers: ['*']}"] * 3])
        sources.append(f"service: web\nby_name: true\n{allow}")
    return [read_route(f"r{number}", text.encode()) for number, text in enumerate(sources)]


def best(routes: list[GatewayRoute], method: str, host: str, path: str) -> GatewayRoute | None:
    """Return the matching ordinary route, without the gateway's index."""
    head = build_request_head(method, f"http://{host}{path}", ())
    request = host.encode(), path.encode().split(b"/")[1:], head

    def rank(route: GatewayRoute) -> tuple[object, ...]:
        conditions = route.conditions
        return conditions.host_rank(host.encode()), conditions.path.rank(), conditions.rest_rank()

    matches = [it for it in routes if not it.is_by_name and not it.conditions.failing(*request)[1]]
    if host != "gateway":
        matches = [it for it in matches if it.conditions.hosts or "web" in it.services]
    return min(matches, key=rank, default=None)


def required_rules(
    routes: list[GatewayRoute], method: str, host: str, prefix: str, path: str
) -> list[Rules | None] | None:
    """State a request's own ``allow`` and the inherited ones, or None if it never reaches web."""
    protected = [each for each in routes if "web" in each.services and each.policy.rules]
    route = best(routes, method, host, prefix + path)
    if route is None:
        route = next((each for each in routes if each.is_by_name), None)
        if protected and not (route and route.has_allow):
            return None
    elif "web" not in route.services:
        return None
    else:
        path = prefix + path
        with_allow = [each for each in routes if each.has_allow]
        enclosing = best(with_allow, method, host, path)
        if enclosing is None and host != "gateway":
            enclosing = next((each for each in with_allow if each.is_by_name), None)
        if enclosing and "web" in enclosing.services:
            route = enclosing

    def is_inherited(other: GatewayRoute) -> bool:
        methods, parts = other.conditions.methods, path.encode().split(b"/")[1:]
        if not other.conditions.path.matches(parts) or (methods and method.encode() not in methods):
            return False
        if route is None or not route.has_allow:
            return True
        own, theirs = route.conditions.path.text, other.conditions.path.text
        if own == theirs:
            return bool(methods) and methods != route.conditions.methods
        return theirs != "/*" and (own, theirs) not in NARROWER

    return [
        route.policy.rules if route else None,
        *(it.policy.rules for it in protected if is_inherited(it)),
    ]


async def status_of(front: Gateway, caller: str, method: str, host: str, path: str) -> int:
    """Send a request, and check that ``explain`` predicts its result."""
    key = f"X-API-Key: {KEYS[caller]}\r\n" if caller else ""
    request = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\n{key}Connection: close\r\n\r\n"
    response = await front.send(request.encode())
    status = int(response.split()[1])
    head = build_request_head(method, f"http://{host}{path}", ())
    consumer = named_consumer(CONSUMERS, caller) if caller else None
    explanation = explain(front.proxy.table, head, consumer=consumer)
    assert status == (explanation.refusal.status if explanation.refusal else 200)
    if explanation.sent:
        assert f"{method} {explanation.sent.target} HTTP".encode() in response
    return status


async def check_calls(rng: Random) -> None:
    routes = random_routes(rng)
    callers, method = rng.sample(["", *KEYS], 2), rng.choice(["GET", "DELETE"])
    paths = rng.sample(["/a", "/a/b", "/c", "/c/b"], 3)
    async with gateway(await FakeInstance(echo_request).start()) as front:
        front.registry.apply(CONSUMERS)
        front.proxy.table = front.proxy.table.with_routes({each.name: each for each in routes})
        for caller, (host, prefix), path in product(callers, SPELLINGS, paths):
            all_rules = required_rules(routes, method, host, prefix, path)
            expected = all_rules is not None and all(
                rules.allow(caller or None, list(caller)) for rules in all_rules if rules
            )
            status = await status_of(front, caller, method, host, prefix + path)
            assert (status == 200) == expected, (caller, method, host, path, routes)


@settings(max_examples=60)
@given(st.integers(0, 2**32))
def test_every_spelling_obeys_the_rules_of_all_hosts(seed: int) -> None:
    asyncio.run(check_calls(Random(seed)))


AUTH_SERVICES = {
    f"issuers/{group}": {
        "service": "verifier",
        "path": f"/{group}",
        "groups": [group],
        "user_header": f"x-user-{group}",
        "headers": [f"x-user-{group}"],
    }
    for group in "xy"
}
"""One auth service for each group. It admits the callers whose cookie is that group."""


async def verify(head: bytes, reader: Reader, writer: Writer) -> None:
    group = head.split()[1][1:]
    status = b"200" if b"\ncookie: %b\r" % group in head else b"401"
    writer.write(encode(Message(status, [(b"x-user-" + group, b"ada"), EMPTY])))


async def check_delegated_calls(rng: Random) -> None:
    routes, method = random_routes(rng), rng.choice(["GET", "DELETE"])
    granted = set(rng.choice(["x", "x", "y", "xy"]))
    callers = rng.sample(list(product(["", "", *KEYS], ["x", "y", "none"])), 3)
    web_rules = [it.policy.rules for it in routes if "web" in it.services and it.policy.rules]
    trusted = {group for group in granted if any(group in rules.groups for rules in web_rules)}
    forged = "".join(f"{rng.choice(['X-User-', 'x_user_'])}{it}: forged\r\n" for it in "xy")
    auth, web = await FakeInstance(verify).start(), await FakeInstance(echo_request).start()
    async with gateway(web) as front:
        front.registry.apply(CONSUMERS)
        register(front, "verifier", auth)
        apply(front, {name: it for name, it in AUTH_SERVICES.items() if name[-1] in granted})
        front.proxy.table = front.proxy.table.with_routes({each.name: each for each in routes})
        paths = rng.sample(["/a", "/a/b", "/c", "/c/b"], 2)
        for (caller, cookie), (host, prefix), path in product(callers, SPELLINGS, paths):
            auth.heads.clear()
            key = f"X-API-Key: {KEYS[caller]}\r\n" if caller else ""
            request = f"{method} {prefix}{path} HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\n"
            response = await front.send(f"{request}{key}{forged}Connection: close\r\n\r\n".encode())
            status, case = int(response.split()[1]), (caller, request, granted, routes)
            all_rules = required_rules(routes, method, host, prefix, path)
            if all_rules is None:
                assert status != 200, case
                continue
            is_admitted = all(
                rules.allow(caller or None, list(caller)) for rules in all_rules if rules
            )
            named = granted.intersection(all_rules[0].groups if all_rules[0] else ())
            asked = set() if is_admitted or len(named) > 1 else named
            assert [head.split()[1][1:].decode() for head in auth.heads] == list(asked), case
            assert (status == 503) == (not is_admitted and len(named) > 1), case
            if cookie in asked:
                is_admitted = all(
                    rules.allow(f"{cookie}:ada", [cookie]) for rules in all_rules if rules
                )
            assert (status == 200) == is_admitted, case
            assert b"kvg_" not in b"".join([*auth.heads, response]), case
            if is_admitted:
                users = re.findall(r"x.user.(.): (\w+)", response.decode())
                expected = [(it, "forged") for it in "xy" if it not in trusted]
                assert users == expected + [(it, "ada") for it in asked], case
        await auth.stop()


@settings(max_examples=60)
@given(st.integers(0, 2**32))
def test_no_spelling_skips_an_auth_service_or_sets_its_header(seed: int) -> None:
    asyncio.run(check_delegated_calls(Random(seed)))


async def test_neither_an_unusual_path_nor_an_admitted_request_skips_a_rule() -> None:
    sources = {
        "admin": "host: a.test\npath: /v1/*\nrewrite: {path: /admin/*}\nallow: {groups: [y]}",
        "calls": "by_name: true\nallow: {groups: [x]}",
    }
    routes = {it: read_route(it, f"service: web\n{sources[it]}".encode()) for it in sources}
    spellings = ("WEB.internal.:80", ""), ("gateway", "/web"), ("gateway", "//%77eb;v")
    paths = "/admin /Admin/a /%61dmin/a //admin/ /a/../admin /admin;v/a /admin%2Fa /ADMIN%5Ca"
    async with gateway(await FakeInstance(echo_request).start()) as front:
        front.registry.apply(CONSUMERS)
        front.proxy.table = front.proxy.table.with_routes(routes)
        for (host, prefix), path in product(spellings, paths.split()):
            assert await status_of(front, "x", "GET", host, f"{prefix}/a%2Fb") == 200
            statuses = {it: await status_of(front, it, "GET", host, prefix + path) for it in KEYS}
            assert statuses == {"x": 403, "y": 403, "xy": 200}, (host, prefix, path)
