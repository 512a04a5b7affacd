"""``kvstore service add``, and the list of definitions."""

from collections.abc import Mapping
from typing import Any

import click
import msgspec

from kvstore.changes.definitions import DefinitionOptions, store_definition
from kvstore.cli.common.changing import batch_change, make_change
from kvstore.cli.common.consequences import print_warnings
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import escape_text, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import note_skipped, write_line, write_table
from kvstore.cli.services.instance_options import TEXT
from kvstore.client import Client, KvError, Store
from kvstore.client.lowlevel import run
from kvstore.client.settings.definitions import fetch_definition
from kvstore.documents.variable_names import SEPARATORS
from kvstore.errors import ConfigError, ErrorKind
from kvstore.types import SKIPPED_FORBIDDEN, BatchRequest, ChangeResponse
from kvstore.types.definitions import DEFINITIONS, FORMATS, HOST, Definition, read_definition
from kvstore.types.prefixes import prefix_end
lazy from kvstore.tools.common.readable import readable_ranges


@click.command(cls=ClientCommand, forms=("simple",))
@click.argument("name", type=TEXT)
@click.option(
    "--prefix",
    "layers",
    type=TEXT,
    multiple=True,
    metavar="PREFIX",
    help="A layer. Repeatable: later layers override earlier ones. {host} stands for each "
    "instance's machine.  [default: the standard layout]",
)
@click.option(
    "--optional",
    type=TEXT,
    multiple=True,
    metavar="PREFIX",
    help="A layer that may have no keys. Repeatable.",
)
@click.option(
    "--promoted",
    type=TEXT,
    metavar="PREFIX",
    help="The layer that 'kvstore promote' copies.  [default: config/NAME/, if it is a layer]",
)
@click.option(
    "--format",
    "formats",
    type=click.Choice(FORMATS),
    multiple=True,
    help="A format that the service reads; files is for 'run --dir'. Repeatable.  [default: json]",
)
@click.option(
    "--env-separator",
    type=click.Choice(SEPARATORS),
    help="Separator of the levels in a variable's name.  [default: _]",
)
@click.option(
    "--keep-case",
    is_flag=True,
    default=None,
    help="Let the variables of 'kvstore run' keep the case of their keys.",
)
@click.option(
    "--expand",
    is_flag=True,
    default=None,
    help="Let 'kvstore run' replace ${NAME} in its variables.",
)
@click.option(
    "--replace", "replaces", is_flag=True, help="Ignore the stored definition, and start over."
)
@click.option("--force", is_flag=True, help="Store the definition even if this breaks a reader.")
@message_option
@dry_run_option
@client_command
def add(client: Client, name: str, *, force: bool, dry_run: bool, **options: Any) -> None:
    """Define a service, so that its name is enough to read its configuration.

    The standard layout is config/base/, config/NAME/, config/NAME-local/ and secrets/NAME/. The
    last three are marked as empty on purpose if they have no keys yet, and an empty secrets/NAME/
    gets a secret policy. With --format files, the layout omits config/base/. The definition is the
    key service-definitions/NAME. For an existing service, the options add to its definition; only
    --replace removes a layer or a format.
    """
    del options["message"]

    async def write(batch: BatchRequest) -> ChangeResponse:
        change = batch_change(batch, force=force, dry_run=dry_run)
        return make_change(client.transport, change) if batch.success else ChangeResponse()

    send = client.transport.invoke
    plan, _ = run(
        store_definition(send, name, DefinitionOptions(**options), write, dry_run=dry_run)
    )
    if plan.batch.success:
        verb = "define" if plan.is_new else "update"
        write_lines(f"would {verb} service {name}" if dry_run else f"{verb}d service {name}")
    else:
        write_lines(f"service {name} is unchanged")
    _write_table({name: plan.definition})
    for layer in plan.marked:
        write_lines(f"{'would mark' if dry_run else 'marked'} {layer} as empty on purpose")
    for layer in plan.masked:
        write_lines(f"{'would mask' if dry_run else 'masked'} {layer} with a secret policy")
    print_warnings(plan.warnings)


def write_definitions(client: Client, name: str | None) -> None:
    """Print the definition of one service, or all that the user may read."""
    if name is None:
        definitions = _readable_definitions(client)
    else:
        definitions = {name: run(fetch_definition(client.transport, name))}
    if current_options().write_out == "json":
        rows = [{"service": k, **msgspec.structs.asdict(v)} for k, v in definitions.items()]
        write_line(msgspec.json.encode({"definitions": rows}))
    else:
        _write_table(definitions)


def _readable_definitions(client: Client) -> dict[str, Definition]:
    try:
        records = client.get(DEFINITIONS, prefix_end(DEFINITIONS)).kvs
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
        if not (parts := readable_ranges(Store(client.transport), DEFINITIONS.decode())):
            raise
        records = [record for part in parts for record in client.get(*part).kvs]
        note_skipped([SKIPPED_FORBIDDEN])
    definitions = {}
    for record in records:
        if name := record.key.removeprefix(DEFINITIONS).decode(errors="replace"):
            try:
                definitions[name] = read_definition(record.value)
            except ConfigError as error:
                print_warnings([escape_text(f"service {name} has an {error}")])
    return definitions


def _write_table(definitions: Mapping[str, Definition]) -> None:
    rows = []
    for name, definition in definitions.items():
        formats = ", ".join(definition.formats)
        if definition.env_separator:
            formats += f" (separator {definition.env_separator})"
        if definition.keep_case:
            formats += " (keep case)"
        if definition.expand:
            formats += " (expand)"
        for layer in definition.layers:
            is_optional = layer in definition.optional or HOST in layer
            notes = ["optional" if is_optional else "required"]
            if layer == definition.promoted:
                notes.append("promoted")
            rows.append((name, layer, ", ".join(notes), formats))
    write_table(("service", "layer", "use", "formats"), rows)
