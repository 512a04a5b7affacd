"""A program's access to the files that ``run`` delivers, and the warnings about it.

Only an instance knows its program's user and its files' modes, so it applies the rule
(``tools/programs/delivery/access.py``), and reports the result. The result also lists the files
that would stay readable as secrets, so that a member can warn before a change.
"""

import stat
from collections.abc import Collection, Iterable, Sequence
from posixpath import dirname, join
from typing import Final

from kvstore.types.base import Int64, Record
from kvstore.util.quoting import command, some_of

ACCESS_PATHS_MAX: Final = 32
FOLDER_FILES_MAX: Final = 1_000
"""How many files ``run --dir`` delivers."""

WORKER_USERS_MAX: Final = 4
"""How many users of a program's workers a report describes."""

_TEXT_LENGTH_MAX: Final = 1_000
_SECRET_MODE: Final = 0o640


class UnreadablePath(Record, forbid_unknown_fields=False):
    """A file or folder that a program has no permission to read.

    Attributes:
        path: Its path in ``FileAccess.folder``, or empty for that folder itself.
        mode: A mode with which its group can read it, and other users cannot.
    """

    path: str = ""
    mode: Int64 = 0

    def with_group_access(self) -> UnreadablePath:
        """Return it with a mode that only lets the group read, whatever mode was reported."""
        group = stat.S_IRGRP | (stat.S_IXGRP if self.mode & stat.S_IXUSR else 0)
        return UnreadablePath(self.path, self.mode & stat.S_IRWXU | group)


class FileAccess(Record, forbid_unknown_fields=False):
    """The access that a program has to its files, if it runs as another user than ``run``.

    Attributes:
        user: The name or ID of the user of its main process, or of some of its workers.
        group: The name or ID of the group of those processes.
        folder: The absolute path of its files' folder.
        file: The name of its one file, or empty if each key has its own.
        unreadable: The paths that it cannot read.
        readable_secrets: The files that it can read even if they are secret. It can read no other
            secret file, unless this list has ``ACCESS_PATHS_MAX`` names.
    """

    user: str = ""
    group: str = ""
    folder: str = ""
    file: str = ""
    unreadable: list[UnreadablePath] = []
    readable_secrets: list[str] = []

    def limited(self) -> FileAccess:
        """Return the part that a member stores."""
        length = _TEXT_LENGTH_MAX
        return FileAccess(
            user=self.user[:length],
            group=self.group[:length],
            folder=self.folder[:length],
            file=self.file[:length],
            unreadable=[
                UnreadablePath(each.path[:length], each.mode).with_group_access()
                for each in self.unreadable[:ACCESS_PATHS_MAX]
            ],
            readable_secrets=[name[:length] for name in self.readable_secrets[:ACCESS_PATHS_MAX]],
        )

    def warning(self) -> str:
        """Describe the paths that the program cannot read, or return an empty string."""
        return self._describe("cannot read", self.unreadable) if self.unreadable else ""

    def secret_warning(self, keys: Iterable[str], new_keys: Collection[str]) -> str:
        """Describe the files that it will be unable to read as secrets, or return an empty string.

        Args:
            keys: The keys that become secret or get a secret value, without their prefixes.
            new_keys: Those of them that do not exist yet.
        """
        paths, missing = self._secret_files(keys, new_keys, self.readable_secrets)
        if not paths:
            return ""
        problem = self._describe(f"{self._verb(missing)} be unable to read", paths, missing)
        return f"only its owner can read a secret file, but {problem}"

    def worker_warning(self, keys: Iterable[str], new_keys: Collection[str]) -> str:
        """Describe the files to which workers lose access, or return an empty string.

        Args:
            keys: The keys that become secret, without their prefixes.
            new_keys: Those of them that the write creates.
        """
        # The file of a new key is unreadable only if the write has already arrived.
        private = [each.path for each in self.unreadable if self.file or each.path not in new_keys]
        paths, missing = self._secret_files(keys, new_keys, [*self.readable_secrets, *private])
        if not paths:
            return ""
        return (
            f"only its owner can read a secret file, but the program's workers run as user "
            f"{self.user}, and {self._verb(missing)} be unable to read {self._named(paths)}; that "
            "is harmless if only root reads the file, as is usual for a TLS key; if the workers "
            f"read it, as is usual for a password file, then it needs group {self.group} and mode "
            f"{_SECRET_MODE:o}; unless 'ls -l' on its machine shows both, run: "
            f"{self.fix(paths, missing)}"
        )

    def fix(self, paths: Sequence[UnreadablePath], missing: Sequence[str] = ()) -> str:
        """Return the shell commands that let the program read some paths, of which some are new."""
        commands, paths = [], [each.with_group_access() for each in paths]
        if folders := sorted({dirname(name) for name in missing if "/" in name}):
            commands.append(["mkdir", "-p", *self._absolute(folders)])
        if missing:
            commands.append(["touch", *self._absolute(missing)])
        commands.append(["chgrp", self.group, *self._absolute(each.path for each in paths)])
        for mode in sorted({each.mode for each in paths}):
            with_mode = self._absolute(each.path for each in paths if each.mode == mode)
            commands.append(["chmod", f"{mode:o}", *with_mode])
        return " && ".join(command(*words) for words in commands)

    def _secret_files(
        self, keys: Iterable[str], new_keys: Collection[str], unaffected: Collection[str]
    ) -> tuple[list[UnreadablePath], list[str]]:
        """Return the affected files of some keys, and the names of those that may not exist."""
        files = dict.fromkeys(self.file or key for key in keys)
        names = [name for name in files if name not in unaffected][:ACCESS_PATHS_MAX]
        missing = [] if self.file else [name for name in names if name in new_keys]
        return [UnreadablePath(name, _SECRET_MODE) for name in names], missing

    def _verb(self, missing: Sequence[str]) -> str:
        # A report has only the files of existing keys, so a new one may be prepared already.
        return "may" if missing or len(self.readable_secrets) >= ACCESS_PATHS_MAX else "will"

    def _describe(
        self, problem: str, paths: Sequence[UnreadablePath], missing: Sequence[str] = ()
    ) -> str:
        condition = "unless you already have, " if missing else ""
        return (
            f"the program runs as user {self.user}, and {problem} {self._named(paths)}, so its "
            f"next reload or start can fail; {condition}on its machine, run: "
            f"{self.fix(paths, missing)}"
        )

    def _named(self, paths: Sequence[UnreadablePath]) -> str:
        more = " and possibly more files" if len(paths) == ACCESS_PATHS_MAX else ""
        return some_of(self._absolute(each.path for each in paths)) + more

    def _absolute(self, names: Iterable[str]) -> list[str]:
        folder = join("/", self.folder)  # A relative path could be an option of ``chmod``.
        return [join(folder, name) if name else folder for name in names]
