"""The type of an option whose value is stored as text."""

from typing import Any

import click


class Text(click.ParamType[str]):
    """A string that can be encoded as JSON or YAML."""

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Reject invalid UTF-8."""
        try:
            str(value).encode()
        except UnicodeEncodeError:
            self.fail("must be UTF-8", param, ctx)
        return str(value)
