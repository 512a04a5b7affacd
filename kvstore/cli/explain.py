"""``kvstore explain``: the origin of each value in a merged document, or two documents' diff."""

import sys
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final

import click

from kvstore import types as t
from kvstore.cli.common.consequences import print_warnings
from kvstore.cli.common.escaping import escape_bytes, escape_text, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.param_types import encoded, reveal_option
from kvstore.cli.common.time_options import point_of, revision_option
from kvstore.client import Client
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.documents.output import FORMATS
from kvstore.errors import Code, KvError, KvstoreError
from kvstore.shared.runtime.json_log import timestamp
from kvstore.tools.common.hints import print_error
from kvstore.types import calls
from kvstore.types.definitions import checked_host
lazy from kvstore.client.settings.definitions import fetch_definition
lazy from kvstore.member.api.rest.explain import explanation_body

DIFFERENT: Final = 1
FAILED: Final = 2
"""The exit code for all errors of a comparison, as in ``kvstore diff``."""


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("prefixes", metavar="PREFIX...", nargs=-1)
@click.option("--prefix", "named", multiple=True, hidden=True)
@click.option("--service", metavar="NAME", help="Take the layers from this service's definition.")
@click.option(
    "--host",
    metavar="NAME",
    default="",
    help="Replaces {host} in a service's layers. Without it, such layers are omitted.",
)
@click.option(
    "--against",
    metavar="PREFIX|NAME",
    multiple=True,
    help="Compare with the document of this prefix. Repeat it for layers. With --service, a name "
    "without a slash is another service.",
)
@click.option(
    "--format",
    "format_name",
    type=click.Choice(list(FORMATS)),
    default="json",
    help="Merge as for a service that reads this format.  [default: json]",
)
@revision_option
@reveal_option
@client_command
def explain(
    client: Client,
    prefixes: Sequence[str],
    named: Sequence[str],
    against: Sequence[str],
    format_name: str,
    *,
    service: str | None,
    host: str,
    revision: int,
    moment: datetime | None,
    reveal: bool,
) -> int:
    """Show where each value of a merged document comes from.

    Name the document with --service, or list its layers, of which later ones override earlier ones.
    A property is listed with its type, its key, that key's author and time, and the keys that it
    overrides.

    With --against, only the differences between two documents are listed. The exit code is then 0
    if there are none, 1 if there are some, and 2 on error.
    """
    sources = [each for each in (prefixes, named, [] if service is None else [service]) if each]
    if len(sources) != 1:
        raise click.UsageError(
            "pass --service, or name the layers in order, either as arguments or with --prefix"
        )
    if host and service is None:
        raise click.UsageError("--host needs --service")
    (names,) = sources
    request = t.ConfigExplainRequest(
        list(map(encoded, names)), list(map(encoded, against)), format_name, reveal
    )
    if isinstance(point := point_of(revision, moment), datetime):
        request.time = max(int(point.timestamp() * 1000), 1)
    else:
        request.revision = point
    try:
        if service is not None:
            request.prefixes = _layers_of(client, service, host)
            request.against = [
                *([encoded(it)] if "/" in it else _layers_of(client, it, host)) for it in against
            ]
        response = _fetch_explanation(client, request)
    except KvstoreError as error:
        if not against:
            raise
        print_error(error)
        return FAILED
    if current_options().write_out == "json":
        sys.stdout.buffer.writelines(explanation_body(response, is_comparison=bool(against)))
    else:
        for item in response.properties:
            write_lines(*_property_lines(item))
        for difference in response.differences:
            write_lines(*_difference_lines(difference, names, against))
    print_warnings(list(map(escape_text, response.warnings)))
    return DIFFERENT if response.differences else 0


def _layers_of(client: Client, service: str, host: str) -> list[bytes]:
    return run(fetch_definition(client.transport, service)).layers_on(checked_host(host))


def _fetch_explanation(client: Client, request: t.ConfigExplainRequest) -> t.ConfigExplainResponse:
    try:
        return client.call(calls.CONFIG_EXPLAIN, request)
    except KvError as error:
        if not is_unknown_call(error):
            raise
        raise KvError(
            Code.UNIMPLEMENTED,
            "this server does not support explain",
            hint="select a current kvstore member with --endpoints",
        ) from error


def _property_lines(item: t.ExplainedProperty) -> Iterator[str]:
    assert item.origin is not None, "the member sets the origin"
    yield f"{escape_text('.'.join(item.path))} = {_value(item.origin)}"
    yield f"  from {_source(item.origin)}"
    yield from (f"  and from {escape_bytes(key)}" for key in item.merged_keys)
    for each in item.overrides:
        yield f"  overrides {_value(each)} from {_source(each)}"


def _difference_lines(
    item: t.PropertyDifference, layers: Sequence[str], against: Sequence[str]
) -> Iterator[str]:
    if item.first is not None and item.against is not None:
        summary = f"different {item.difference}s"
    else:
        summary = f"only in {' + '.join(against if item.first is None else layers)}"
    yield escape_text(f"{item.name}: {summary}")
    for sign, side in (("<", item.first), (">", item.against)):
        if side is not None and side.origin is not None:
            value = _value(side.origin)
            yield f"{sign} {value} from {escape_bytes(side.origin.key)}"


def _value(origin: t.ValueOrigin) -> str:
    if origin.masked:
        return f"{t.MASK.decode()} (secret {origin.type})"
    return f"{escape_bytes(origin.value)} ({origin.type})"


def _source(origin: t.ValueOrigin) -> str:
    parts = [escape_bytes(origin.key), f"revision {origin.revision}"]
    if origin.time:
        parts.append(timestamp(origin.time))
    if origin.user:
        parts.append(f"by {escape_text(origin.user)}")
    return ", ".join(parts)
