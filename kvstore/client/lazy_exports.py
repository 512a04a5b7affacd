"""Exports that are imported on first use, so that a short command loads only what it needs."""

import sys
from collections.abc import Sequence
from importlib import import_module


def load_export(exporter: str, name: str, sources: Sequence[str]) -> object:
    """Find a name of a module's ``__all__`` in this package's modules, which load in order.

    Raises:
        AttributeError: The module does not export the name.
    """
    module = sys.modules[exporter]
    if name in module.__all__:
        for source in sources:
            names = vars(import_module(f"kvstore.client.{source}"))
            if name in names:
                setattr(module, name, names[name])
                return names[name]
    raise AttributeError(f"module {exporter!r} has no attribute {name!r}")
