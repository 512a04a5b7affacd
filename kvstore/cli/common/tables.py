"""Table layouts. Each takes rows of text, of which the first holds the headers."""

from collections.abc import Sequence
lazy import shutil

type Rows = Sequence[Sequence[str]]


def with_borders(rows: Rows) -> list[str]:
    """Return the lines of a table in etcdctl's layout, on which scripts rely."""
    padded = _padded(rows)
    rule = "+" + "+".join("-" * (len(cell) + 2) for cell in padded[0]) + "+"
    header, *body = (f"| {' | '.join(row)} |" for row in padded)
    return [rule, header, rule, *body, rule] if body else [rule, header, rule]


def fit_terminal(rows: Rows) -> list[str]:
    """Return the first layout that fits: borders, plain columns, sections, or a block per row.

    No value is truncated or split, so each can be copied.
    """
    width = shutil.get_terminal_size().columns
    for lines in (with_borders(rows), _in_columns(rows), _in_sections(rows, width)):
        if max(map(len, lines)) <= width:
            return lines
    return _in_blocks(rows)


def _in_columns(rows: Rows) -> list[str]:
    """Omit the borders, and the columns without any value."""
    columns = [column for column in zip(*rows, strict=True) if any(column[1:])]
    if not columns:
        return ["(none)"]
    return ["  ".join(row).rstrip() for row in _padded(_transposed(columns))]


def _in_sections(rows: Rows, width: int) -> list[str]:
    """Continue the columns that do not fit in further tables, which repeat the first column."""
    first, *others = zip(*rows, strict=True)
    lines: list[str] = []
    section = [first]
    for column in others:
        extended = _in_columns(_transposed([*section, column]))
        if max(map(len, extended)) > width:
            lines += [*_in_columns(_transposed(section)), ""]
            section = [first]
        section.append(column)
    return [*lines, *_in_columns(_transposed(section))]


def _transposed(rows: Rows) -> Rows:
    return list(zip(*rows, strict=True))


def _in_blocks(rows: Rows) -> list[str]:
    headers, *body = rows
    width = max(map(len, headers))
    lines = []
    for row in body:
        pairs = zip(headers, row, strict=True)
        lines += ["", *(f"{header:<{width}}  {cell}" for header, cell in pairs if cell)]
    return lines[1:]


def _padded(rows: Rows) -> list[list[str]]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [[cell.ljust(width) for cell, width in zip(row, widths, strict=True)] for row in rows]
