"""Prints responses in the selected etcdctl-compatible format."""

import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from kvstore.cli.common import tables
from kvstore.cli.common.global_options import current_options
from kvstore.types import SKIPPED_FORBIDDEN, SKIPPED_LIMIT, SKIPPED_SECRET, KeyValue, Record
from kvstore.util.quoting import counted as counted
from kvstore.util.quoting import quoted
lazy from kvstore.cli.common import output_fields, output_json
lazy from kvstore.member.api.grpc.encode import encode

_SKIPPED: Final = {
    SKIPPED_FORBIDDEN: "this covers only the keys that you have permission for",
    SKIPPED_SECRET: "secret values were not searched; --reveal includes them",
    SKIPPED_LIMIT: "the list has reached its limit, so older entries may be missing",
}


def show(response: Record, simple: Callable[[], None]) -> None:
    """Print a response in the selected format. ``simple`` prints the human-readable one."""
    form = current_options().write_out
    if form == "simple":
        simple()
    elif form == "fields":
        output_fields.write(response, as_hex=current_options().hex)
    elif form == "protobuf":
        sys.stdout.buffer.write(encode(response))
    else:
        write_line(output_json.encode(response, as_hex=current_options().hex))


def show_lines(response: Record, *lines: str) -> None:
    """Print a response whose human-readable format is the given lines."""
    show(response, lambda: print(*lines, sep="\n") if lines else None)


def note_skipped(reasons: Iterable[str]) -> None:
    """Print to standard error why a result may be partial."""
    sys.stdout.flush()
    for reason in reasons:
        print(_SKIPPED.get(reason, f"the result is partial: {reason!r}"), file=sys.stderr)


def is_interactive() -> bool:
    """Return whether a person sees warnings. In scripts, etcdctl's commands ask for no more."""
    return sys.stderr.isatty()


def write_line(*parts: bytes) -> None:
    """Write bytes and a newline to standard output."""
    sys.stdout.buffer.write(b"".join(parts) + b"\n")


def write_pair(pair: KeyValue, *, keys: bool = True, values: bool = True) -> None:
    """Write a key and its value on separate lines."""
    encode_bytes = hexadecimal if current_options().hex else bytes
    if keys:
        write_line(encode_bytes(pair.key))
    if values:
        write_line(encode_bytes(pair.value))


def hexadecimal(data: bytes) -> bytes:
    r"""Encode every byte in the form ``\x6b``."""
    return b"".join(b"\\x%02x" % byte for byte in data)


def cell(value: object) -> str:
    """Format a value for a table, quoting it if it contains control characters."""
    if isinstance(value, dict):
        text = ",".join(f"{name}={inner}" for name, inner in value.items())
    elif isinstance(value, list):
        text = ",".join(map(str, value))
    else:
        text = str(value).lower() if isinstance(value, bool) else str(value)
    return text if text.isprintable() else quoted(text.encode(errors="replace"))


def write_table(headers: Sequence[str], rows: Iterable[Iterable[object]]) -> None:
    """Write a table, like etcdctl's ``-w table``. At a terminal, it is made to fit."""
    lines = [[head.upper() for head in headers], *([cell(value) for value in row] for row in rows)]
    rendered = tables.fit_terminal(lines) if sys.stdout.isatty() else tables.with_borders(lines)
    print("\n".join(rendered))
