"""Lets a long-running process import modules without opening their files.

A ``lazy import`` can happen weeks after the start. By then the process may have no free file
descriptor, or an upgrade may have replaced or deleted the module. The process therefore *pins* the
modules that it may need before it serves, and imports them only from those pins:

- A Python module's bytecode, or else its source, is mapped into memory. A mapping needs no
  descriptor, outlives its file, and is not resident until it is read.
- An extension module is linked, but not initialized. The dynamic linker later finds it by its path.
- The data files that a package reads on import are copied.
"""

import io
import mmap
import os
import struct
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from importlib.machinery import (
    EXTENSION_SUFFIXES,
    ExtensionFileLoader,
    ModuleSpec,
    PathFinder,
    SourceFileLoader,
)
from importlib.util import MAGIC_NUMBER, cache_from_source, find_spec, source_hash
from types import ModuleType
from typing import Any, Final, NamedTuple
lazy import zipfile

from kvstore.shared.runtime.portable import is_posix

CLIENT_PACKAGES: Final = (
    "kvstore", "_yaml", "attr", "attrs", "click", "dotenv", "hpack", "httptools", "idna",
    "javaproperties", "jinja2", "jsonschema", "jsonschema_specifications", "markupsafe", "msgspec",
    "referencing", "regex", "rpds", "typing_extensions", "webencodings", "yaml",
)  # fmt: skip
"""The packages that commands such as ``run`` may import, besides the standard library."""
SERVER_PACKAGES: Final = (
    "kvstore.agent", "kvstore.gateway", "kvstore.member", "kvstore.store", "raft", "wal",
    "_cffi_backend", "aiohappyeyeballs", "aiohttp", "aiosignal", "bcrypt", "cryptography",
    "frozenlist", "google_crc32c", "jwt", "msgpack", "multidict", "prometheus_client", "propcache",
    "pybase64", "sortedcontainers", "uvloop", "yarl",
)  # fmt: skip
"""The packages that only servers need in addition."""

_UNUSED: Final = (
    "_ctypes_test", "_curses", "_dbm", "_gdbm", "_interpchannels", "_lsprof", "_pyrepl",
    "_remote_debugging", "_sqlite3", "_test", "_tkinter", "_xx", "cmath", "curses", "dbm",
    "ensurepip", "idlelib", "jsonschema.benchmarks", "jsonschema.tests", "kvstore.provisioning",
    "kvstore.testing", "multidict._testcapi", "profiling", "pydoc", "readline", "referencing.tests",
    "regex.tests", "sqlite3", "syslog", "test", "tkinter", "turtle", "unittest", "venv", "xx",
)  # fmt: skip
"""The prefixes of modules that are not worth a pin."""
_WITH_DATA: Final = "jsonschema_specifications"
"""The only package that reads files of its own on import."""
_HEADER: Final = struct.Struct("<4sI8s")
"""A bytecode file's magic number, flags, and the source's stamp or hash (PEP 552)."""
_STAMP: Final = struct.Struct("<II")


def pin_client_modules() -> None:
    """Pin the modules of a long-running command."""
    if is_posix():
        _finder().pin(CLIENT_PACKAGES)


def pin_server_modules(*packages: str) -> None:
    """Pin the modules of a server, and the packages that only this kind of server uses."""
    if is_posix():
        _finder().pin(CLIENT_PACKAGES + SERVER_PACKAGES + packages)


class _Pin(NamedTuple):
    """A mapped file, and its inode and modification time when it was mapped."""

    content: mmap.mmap | bytes
    is_bytecode: bool
    inode: int
    modified_at: float


class _Finder(PathFinder):
    """Finds pinned modules, and searches ``sys.path`` only for others."""

    def __init__(self) -> None:
        self._packages: set[str] = set()
        self._roots: dict[str, str] = {}
        """The directory that contains each top-level package, except in the standard library."""
        self._library = os.path.dirname(os.__file__)
        self._pins: dict[str, _Pin] = {}
        """Python modules by name. The name of a package ends with ``.__init__``."""
        self._extensions: dict[str, str] = {}
        self._data: dict[str, bytes] = {}
        for directory in (self._library, *(p for p in sys.path if p.endswith("lib-dynload"))):
            self._pin_files(_walk(directory, ""))

    def pin(self, packages: Iterable[str]) -> None:
        """Pin the installed ones of some packages."""
        for name in packages:
            top = name.partition(".")[0]
            if name in self._packages or not self._locate(top):
                continue
            self._packages.add(name)
            path = os.path.join(self._roots[top], *name.split("."))
            files = [(name, path + suffix) for suffix in (".py", *EXTENSION_SUFFIXES)]
            self._pin_files(_walk(path, name + ".") if os.path.isdir(path) else files)
            if name == _WITH_DATA:
                self._data = _read_data(path)

    def _locate(self, top: str) -> bool:
        """Record where a top-level package or module is, and return whether it is installed."""
        with suppress(ImportError, ValueError):
            spec = find_spec(top)
            if spec is not None and spec.origin is not None:
                directory = os.path.dirname(spec.origin)
                is_package = spec.submodule_search_locations is not None
                self._roots[top] = os.path.dirname(directory) if is_package else directory
        return top in self._roots

    def _pin_files(self, files: Iterable[tuple[str, str]]) -> None:
        for name, path in files:
            if name.removesuffix(".__init__") in sys.modules:
                continue
            # A file that cannot be pinned is left to the usual import, which reports the cause.
            with suppress(OSError, ImportError):
                if path.endswith(".py"):
                    self._pins[name] = _pin(path)
                else:
                    _link(path)
                    self._extensions[name] = path

    def find_spec(  # type: ignore[override] # sys.meta_path accepts an instance
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """See ``importlib.abc.MetaPathFinder``."""
        root = self._roots.get(name.partition(".")[0], self._library)
        base = os.path.join(root, *name.split("."))
        if (pin := self._pins.get(name + ".__init__")) is not None:
            spec = _spec(_Loader(name, os.path.join(base, "__init__.py"), pin, self._data))
            spec.submodule_search_locations = [base]
            return spec
        if name in self._extensions:
            return _spec(ExtensionFileLoader(name, self._extensions[name]))
        if name in self._pins:
            return _spec(_Loader(name, base + ".py", self._pins[name], self._data))
        # Libraries look for optional modules on import, and expect no error from that.
        with suppress(OSError):
            return super().find_spec(name, path, target)
        return None


class _Loader(SourceFileLoader):
    """Runs a module from its pin. ``data`` has the files of ``_WITH_DATA``."""

    def __init__(self, name: str, path: str, pin: _Pin, data: dict[str, bytes]) -> None:
        super().__init__(name, path)
        self._pin = pin
        self._data = data if name == _WITH_DATA else {}

    def path_stats(self, path: str) -> dict[str, float]:
        """Describe the source, so that only its own bytecode passes for current."""
        del path
        if self._pin.is_bytecode:
            return {"mtime": 0, "size": 0}
        return {"mtime": self._pin.modified_at, "size": len(self._pin.content)}

    def get_data(self, path: str) -> bytes:
        """Read the pinned file, or another one from the disk."""
        pin = self._pin
        if path != (cache_from_source(self.path) if pin.is_bytecode else self.path):
            return super().get_data(path)
        with suppress(OSError):
            now = os.stat(path)
            if now.st_ino == pin.inode and now.st_mtime != pin.modified_at:
                # Installers replace files. Writing into one changes the mapping too.
                raise ImportError(f"{path} was overwritten; restart this process", name=self.name)
        content = pin.content[:]
        if isinstance(pin.content, mmap.mmap):
            pin.content.madvise(mmap.MADV_DONTNEED)
        if pin.is_bytecode:
            return _HEADER.pack(MAGIC_NUMBER, 0, _STAMP.pack(0, 0)) + content[_HEADER.size :]
        return content

    def set_data(self, path: str, data: Any, *, _mode: int = 0o666) -> None:
        """Cache bytecode, unless the source now belongs to another release."""
        with suppress(OSError):
            if os.stat(self.path).st_ino == self._pin.inode:
                super().set_data(path, data, _mode=_mode)

    def get_resource_reader(self, name: str | None = None) -> Any:
        """Return the source of ``importlib.resources``."""
        return self if self.name == _WITH_DATA else super().get_resource_reader(name)

    def files(self) -> zipfile.Path:
        """Return the copied data files as a tree."""
        archive = zipfile.ZipFile(io.BytesIO(), "w")
        for name, content in self._data.items():
            archive.writestr(name, content)
        return zipfile.Path(archive)


@cache
def _finder() -> _Finder:
    """Pin the standard library, and install the process's finder."""
    finder = _Finder()
    sys.meta_path[sys.meta_path.index(PathFinder)] = finder
    return finder


def _spec(loader: SourceFileLoader | ExtensionFileLoader) -> ModuleSpec:
    spec = ModuleSpec(loader.name, loader, origin=loader.path)
    spec.has_location = True
    return spec


def _walk(directory: str, prefix: str) -> Iterator[tuple[str, str]]:
    """Yield the name and path of each module in a directory and its subpackages."""
    with suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            stem, dot, suffix = entry.name.partition(".")
            name = prefix + stem
            if name.startswith(_UNUSED) or name in SERVER_PACKAGES:
                continue
            if dot + suffix in (".py", *EXTENSION_SUFFIXES):
                yield name, entry.path
            elif os.path.exists(os.path.join(entry.path, "__init__.py")):
                yield from _walk(entry.path, name + ".")


def _pin(source: str) -> _Pin:
    """Map a module's bytecode if it is current, and otherwise its source."""
    with suppress(OSError, struct.error), open(cache_from_source(source), "rb", 0) as file:
        if _is_current(file.read(_HEADER.size), source):
            return _map(file, is_bytecode=True)
    with open(source, "rb", 0) as file:
        return _map(file, is_bytecode=False)


def _is_current(header: bytes, source: str) -> bool:
    magic, flags, expected = _HEADER.unpack(header)
    if flags:
        with open(source, "rb", 0) as file:
            actual = source_hash(file.read())
    else:
        status = os.stat(source)
        actual = _STAMP.pack(int(status.st_mtime) & 0xFFFFFFFF, status.st_size)
    return bool(magic == MAGIC_NUMBER and actual == expected)


def _map(file: io.FileIO, *, is_bytecode: bool) -> _Pin:
    status = os.fstat(file.fileno())
    content: mmap.mmap | bytes = b""
    if status.st_size:
        content = mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ, trackfd=False)
    return _Pin(content, is_bytecode, status.st_ino, status.st_mtime)


def _link(path: str) -> None:
    import ctypes  # noqa: PLC0415 - some builds of Python lack it

    ctypes.CDLL(path)


def _read_data(directory: str) -> dict[str, bytes]:
    """Return the files under a package's ``schemas`` folder, by their relative paths."""
    data = {}
    for folder, _, names in os.walk(os.path.join(directory, "schemas")):
        for path in (os.path.join(folder, name) for name in names):
            with open(path, "rb") as file:
                data[os.path.relpath(path, directory)] = file.read()
    return data
