"""The file beside ``run``'s cache that counts unfinished starts. See docs/internals/formats.md."""

import contextlib
import hashlib
import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from kvstore import atomic_file
from kvstore.client.recipes.cache_thread import CacheThread
from kvstore.client.settings.config_feed import ConfigView
from kvstore.shared.runtime.portable import try_lock
from kvstore.tools.programs.feed import log
from kvstore.tools.programs.files import hidden_sibling, open_lock, private_to_owner
from kvstore.tools.programs.machine.state import Starts

COMMANDS_MAX: Final = 64
"""How many command lines the file remembers. The one that was saved longest ago is dropped."""


def digest_of_view(view: ConfigView) -> str:
    """Identify a view's values across processes."""
    return hashlib.sha256(msgspec.msgpack.encode((view.contents(), view.rules))).hexdigest()


class StartFile:
    """The ``Starts`` of one command line. A missing, corrupt or hanging file stops no program.

    Instances can share a cache, and their concurrent starts must not count as failures. So a start
    in progress holds a lock, without which others neither read nor raise the count.
    """

    def __init__(self, cache: str, command: Sequence[str]) -> None:
        self.path = hidden_sibling(Path(cache).absolute(), "starts")
        self._lock_path = hidden_sibling(Path(cache).absolute(), "lock")
        self._command = hashlib.sha256(b"\0".join(map(os.fsencode, command))).hexdigest()
        self._thread = CacheThread(self.path)
        self._lock = contextlib.ExitStack()
        self._has_warned = False

    def load(self) -> Starts | None:
        """Return the record, or None if the command line has never been ready with this cache."""
        loaded: list[Starts | None] = [None]
        self._thread.submit(lambda: loaded.append(self._load()))
        self._thread.wait()
        return loaded[-1]

    def save(self, starts: Starts | None, *, is_starting: bool) -> None:
        """Replace or delete the record. With ``is_starting``, it counts a start in progress."""
        self._thread.submit(partial(self._save, starts, is_starting=is_starting))
        self._thread.wait()

    def close(self) -> None:
        """Release the lock."""
        self._lock.close()

    def _load(self) -> Starts | None:
        records = self._read()
        starts = records.get(self._command)
        if starts is None or not starts.count:
            return starts
        with contextlib.suppress(OSError), self._lock:
            if self._acquire():
                # A count that cannot be reset would keep the program on its cache forever.
                self._write(records)
                return starts
        return Starts()

    def _save(self, starts: Starts | None, *, is_starting: bool) -> None:
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            if is_starting and not self._acquire():
                return
            records = self._read()
            if records.pop(self._command, None) != starts:
                self._write(records if starts is None else records | {self._command: starts})
        except OSError as error:
            if not self._has_warned:
                log(
                    f"cannot write {self.path}: {error.strerror}; until that is fixed, a start "
                    "that is killed does not fall back to the cache"
                )
            self._has_warned = True
        finally:
            if not is_starting:
                self._lock.close()

    def _acquire(self) -> bool:
        self._lock.close()
        lock = open_lock(self._lock_path, private_to_owner(self.path.parent))
        return try_lock(self._lock.enter_context(lock))

    def _read(self) -> dict[str, Starts]:
        try:
            return msgspec.json.decode(self.path.read_bytes(), type=dict[str, Starts])
        except OSError, ValueError:
            return {}

    def _write(self, records: dict[str, Starts]) -> None:
        newest = dict(list(records.items())[-COMMANDS_MAX:])
        atomic_file.replace_file(
            self.path,
            msgspec.json.encode(newest) + b"\n",
            set_attributes=partial(atomic_file.keep_owner, self.path),
        )
