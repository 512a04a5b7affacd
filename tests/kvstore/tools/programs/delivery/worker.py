"""A script that delivers files with whichever version of kvstore is on its path.

Each line of its input is a job, which runs in a new process, as a given user. The process can be
killed just before any of its changes to the disk. Each line of the output is a job's result.
"""

import contextlib
import importlib
import itertools
import json
import os
import signal
import sys
from pathlib import Path
from typing import Any

from kvstore.tools.programs.feed import Rejected

try:
    from kvstore.client.settings.config_view import ConfigView
except ModuleNotFoundError:  # The module has another path up to 0.14.0.
    ConfigView = importlib.import_module("kvstore.client.recipes.config_feed").ConfigView  # type: ignore[misc]

CHANGES = {"os.rename", "os.remove", "os.mkdir", "os.rmdir", "os.chmod", "os.chown"}


def load(name: str) -> Any:
    """Import a module, if this version has it."""
    with contextlib.suppress(ModuleNotFoundError):
        return importlib.import_module(f"kvstore.tools.{name}")
    return None


file_sets, checking = load("programs.delivery.file_sets"), load("programs.delivery.checking")
config_file, credentials = load("programs.config_file"), load("processes.credentials")


def kill_after(changes: int) -> None:
    counter = itertools.count()

    def count(event: str, _: object) -> None:
        if event in CHANGES and next(counter) == changes:
            os.kill(os.getpid(), signal.SIGKILL)

    sys.addaudithook(count)


def deliver(job: dict[str, Any]) -> dict[str, object]:
    """Install the job's keys, and return what the instance would report."""
    root, prefix = Path(job["root"]), job.get("prefix", "p/").encode()
    if file_sets is None:  # Version 0.9.0 has only --file.
        for name, value in job["keys"].items():
            with config_file.claim_file(root / name):
                config_file.ConfigFile(root / name, value.encode()).install()
        return {}
    layer = {name.encode(): value.encode() for name, value in job["keys"].items()}
    secrets = frozenset(prefix + name.encode() for name in job.get("secrets", ()))
    view = ConfigView(
        job["revision"],
        (layer,),
        job.get("rollout", ""),
        secrets=secrets,
        is_cached="program" in job,
    )
    source = file_sets.KeyFiles(root, [prefix], [])
    with source.folder.claim():
        if "kill_after" in job:
            kill_after(job["kill_after"])
        files = source.convert(view)
        if "fails_in_place" in job:
            with checking.checked_path(source.folder, files, is_in_place=job["fails_in_place"]):
                raise Rejected("the check failed")
        source.folder.install(files)
        if "program" in job:
            return start(job["program"], source.folder, list(files))
        kept = source.folder.note_applied(view) if hasattr(source.folder, "note_applied") else []
        return {"kept": kept}


def start(user: int, folder: Any, names: list[str]) -> dict[str, object]:
    """Return the report about a program's files, and the ones that the kernel denies it."""
    access = folder.access_of(credentials.Credentials(user, user, frozenset({user})))
    become(user)
    return {
        "denied": [name for name in names if not os.access(folder.root / name, os.R_OK)],
        "unreadable": [each.path for each in access.unreadable],
        "readable_secrets": access.readable_secrets,
        "warning": access.warning(),
    }


def become(user: int) -> None:
    if user != os.geteuid():
        os.setgroups([])
        os.setgid(user)
        os.setuid(user)


def run(job: dict[str, Any]) -> dict[str, object]:
    become(job["user"])
    try:
        return deliver(job)
    except Rejected as error:
        return {"error": error.message}


def finish_lazy_imports() -> None:
    """Import now what a job might need, because its user may be unable to read Python's folder."""
    sys.set_lazy_imports_filter(lambda *_: False)
    for name in sorted(sys.lazy_modules):
        # Some of the names are those of attributes.
        with contextlib.suppress(ImportError):
            importlib.import_module(name)


def main() -> None:
    finish_lazy_imports()
    os.umask(0o022)
    setattr(os, "fsync", lambda _: None)  # noqa: B010  # a kill loses no written data
    results = os.fdopen(sys.stdout.fileno(), "w", buffering=1, closefd=False)
    for line in sys.stdin:
        if (child := os.fork()) == 0:
            print(json.dumps(run(json.loads(line))), file=results)
            os._exit(0)
        if status := os.waitpid(child, 0)[1]:
            result = {"killed": True} if os.WIFSIGNALED(status) else {"error": "it crashed"}
            print(json.dumps(result), file=results)


if __name__ == "__main__":
    main()
