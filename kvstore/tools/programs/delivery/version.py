"""One version of a program's files, and the keys that it comes from."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from kvstore.client.settings.config_view import ConfigView


@dataclass(frozen=True)
class File:
    """One version of a file. Versions are equal if the program reads the same bytes from them.

    Attributes:
        prefix: The first layer that has its key. None for ``--file``.
        has_own_key: Whether a key names the file itself, and not only a link to it.
    """

    content: bytes = field(repr=False)
    is_secret: bool = field(default=False, compare=False)
    prefix: str | None = field(default=None, compare=False)
    has_own_key: bool = field(default=False, compare=False)


type Files = Mapping[str, File]
"""Files by their paths relative to the folder, which contain no links."""


@dataclass(frozen=True)
class Origin:
    """The source of a version, which distinguishes a deleted key from one that it never had.

    Attributes:
        keys: The first layer that has each key, by relative key.
    """

    view: ConfigView
    prefixes: tuple[str, ...]
    keys: Mapping[str, str]


class KeyedFiles(dict[str, File]):  # compared with plain dictionaries
    """The files of ``--dir``. Their origin takes no part in comparisons."""

    def __init__(self, files: Files, origin: Origin) -> None:
        super().__init__(files)
        self.origin = origin


def origin_of(files: Files) -> Origin:
    """Return the source of some files. That of ``--file`` has no keys."""
    return files.origin if isinstance(files, KeyedFiles) else Origin(ConfigView(0, ()), (), {})
