"""``kvstore gateway explain``: show how a request would be routed, without sending it."""

import asyncio
import sys
import time

import click
import msgspec

from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.gateway.permissions import read_prefixes, reading
from kvstore.client import Client, Store
from kvstore.client.discovery.gateway_status import gateways
from kvstore.client.lowlevel import KeyOperations, run
from kvstore.errors import ConfigError
from kvstore.gateway.consumer_registry import ConsumerRegistry
from kvstore.routes.callers.authenticator import KeyRefresh
from kvstore.routes.callers.passwords import PasswordCheck
from kvstore.routes.dry_run import (
    AuthResult,
    Stored,
    apply_fallbacks,
    build_request_head,
    build_table,
    document_errors,
    explain_dry_run,
    fallback_notes,
    named_consumer,
    unhealthy_instances,
)
from kvstore.routes.explain import as_text
from kvstore.routes.parsing.document_types import READERS
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.http.tls.server import wall_clock
from kvstore.store.auth.ranges import Coverage
from kvstore.tools.common.readable import readable_ranges
from kvstore.tools.common.terminal import print_escaped
from kvstore.types.health_rule import SHORT_HOSTS
from kvstore.types.prefixes import GATEWAYS_TEXT, SERVICES_TEXT
from kvstore.util.quoting import escape_text
lazy from kvstore.shared.issuers import jwks_fetch


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("method")
@click.argument("url")
@click.option(
    "--header", "-H", "headers", multiple=True, help="A header, 'Name: value'. Repeatable."
)
@click.option(
    "--consumer", "name", help="Act as this consumer, or as AUTH_SERVICE:USER; ignore credentials."
)
@click.option("--revision", type=click.IntRange(min=0), default=0, help="Use a past revision.")
@click.option("--public", is_flag=True, help="Assume a --listen-public address.")
@client_command
def explain(
    client: Client,
    method: str,
    url: str,
    headers: tuple[str, ...],
    name: str | None,
    revision: int,
    *,
    public: bool,
) -> int:
    """Show how a request would be routed, and why.

    URL is the client's URL, such as http://shop/api/x or http://127.0.0.1:8080/shop/api/x. The exit
    code is 1 if the gateway would reject the request. An auth service is shown, but not asked.
    """
    try:
        head = build_request_head(method, url, headers)
    except ConfigError as error:
        raise click.UsageError(str(error)) from error
    store = Store(client.transport)
    readable = read_prefixes(store, (SERVICES_TEXT, *READERS), revision, is_routing=True)
    stored = {item.key_bytes: item.value for items in readable.values() for item in items}
    earlier = apply_fallbacks(
        KeyOperations(store.transport), stored, document_errors(stored), revision
    )
    problems = run(earlier).values()
    with reading(GATEWAYS_TEXT):
        running = [] if revision else run(gateways(store.transport))[0]
        hosts = None if revision else store.get(SHORT_HOSTS)
    for problem in (*problems, *fallback_notes(stored, running)):
        print_escaped(problem, is_error=True)
    named = None if name is None else named_consumer(stored, name)

    def identify(is_open: bool, is_delegated: bool) -> AuthResult:
        return asyncio.run(_authenticate(stored, head, is_open=is_open, is_delegated=is_delegated))

    consumer, explanation = explain_dry_run(
        build_table(stored, hosts.value if hosts else None),
        head,
        named,
        identify,
        unhealthy_instances(stored, running),
        Coverage(readable_ranges(store, SERVICES_TEXT)).covers,
        is_public=public,
    )
    if current_options().write_out == "json":
        output = {"consumer": consumer and consumer.name, **msgspec.to_builtins(explanation)}
        sys.stdout.buffer.write(msgspec.json.encode(output) + b"\n")
    else:
        if consumer is not None:
            groups = f" (groups: {', '.join(consumer.groups)})" if consumer.groups else ""
            print_escaped(f"consumer: {consumer.name}{groups}")
        print(as_text(explanation), end="")
        for warning in explanation.warnings:
            print(f"warning: {escape_text(warning)}")
    return int(explanation.refusal is not None and explanation.refusal.is_error)


async def _authenticate(
    stored: Stored, head: RequestHead, *, is_open: bool, is_delegated: bool
) -> AuthResult:
    registry = ConsumerRegistry(jwks_fetch.fetch_keys, time.monotonic, wall_clock)
    try:
        registry.apply(stored)
        result = registry.consumers.identify(
            head, (), wall_clock(), is_open=is_open, is_delegated=is_delegated
        )
        if isinstance(result, PasswordCheck | KeyRefresh):
            return await registry.complete(
                head, (), result, is_open=is_open, is_delegated=is_delegated
            )
        return result
    finally:
        registry.close()
