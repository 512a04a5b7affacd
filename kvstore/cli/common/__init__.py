"""Option parsing, connections and output formats shared by all commands."""

from types import GenericAlias

import click

# Type checkers require `ParamType[int]`, which older versions of click cannot evaluate.
if not hasattr(click.ParamType, "__class_getitem__"):
    setattr(click.ParamType, "__class_getitem__", classmethod(GenericAlias))  # noqa: B010  # type: ignore[arg-type]
