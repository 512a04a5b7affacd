"""Generated histories of a real folder, with three users, kills, upgrades and earlier versions.

After each step, the program starts from its cache. The kernel must then deny it exactly the files
that its report names.
"""

import json
import os
import random
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

from tests.e2e.versions import ROOT, source_of

pytestmark = pytest.mark.long

ME: Final = os.geteuid()
SERVICE: Final = ME or 54321
"""The owner of the folder. Only root can act as two users."""
PROGRAM: Final = ME or 54322
"""The user of a program that drops its privileges."""
SCRIPT: Final = "bin/start"
NAMES: Final = ("a", ".env", "d/b", "d/c", "e/f/g")
FILE_ONLY, FIRST_WITH_DIR, COPIES_BESIDE, CURRENT = "461ea0cd", "9f9a255b", "33da7cf8", "current"
FORMER: Final = (FILE_ONLY, FIRST_WITH_DIR, COPIES_BESIDE)

type Workers = "dict[str, subprocess.Popen[str]]"


@pytest.fixture(scope="module")
def workers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workers]:
    links = tmp_path_factory.mktemp("versions")
    sources = {each: source_of(each, links / each) for each in FORMER}
    with ExitStack() as stack:
        yield {
            version: stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "-P", Path(__file__).with_name("worker.py")],
                    env=os.environ | {"PYTHONPATH": str(source)},
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                )
            )
            for version, source in (sources | {CURRENT: ROOT}).items()
        }


@pytest.fixture
def root() -> Iterator[Path]:
    # Other users cannot enter pytest's own folders.
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name, "conf").resolve()
        folder.mkdir()
        folder.parent.chmod(0o755)
        give_to_service(folder.parent, folder)
        yield folder


def give_to_service(*paths: Path) -> None:
    for path in paths:
        os.chown(path, SERVICE, -1 if ME else SERVICE)


class Seen(NamedTuple):
    content: str
    mode: int
    uid: int
    gid: int


class History:
    """A folder and its model: the program reads ``users | keys``.

    Attributes:
        keys: The committed keys.
        users: The user's files that must be there whenever they have no key.
        adopted: The user's files that must leave with their keys.
        deleted: The keys that were committed, and no longer are.
        precious: All contents that the user has written, of which none may be lost.
        secrets: The keys that have a secret policy.
        script: The content of a package's script, whose key never changes.
    """

    def __init__(self, workers: Workers, root: Path, seed: int) -> None:
        self.workers, self.root, self.rng = workers, root, random.Random(seed)
        self.revision = 1
        self.keys = {"main": "main"}
        self.secrets: list[str] = []
        self.script = ""
        self.users: dict[str, str] = {}
        self.adopted: set[str] = set()
        self.deleted: set[str] = set()
        self.precious: dict[str, str] = {}

    def run(self, keys: dict[str, str], version: str = CURRENT, **options: Any) -> dict[str, Any]:
        self.revision += 1
        user = self.rng.choice([ME, SERVICE])
        job = {
            "root": str(self.root),
            "keys": keys | {SCRIPT: "as stored"} if self.script else keys,
            "secrets": self.secrets,
            "revision": self.revision,
            "user": user,
        } | options
        print(version, job)  # noqa: T201  # a failure shows the history
        worker = self.workers[version]
        assert worker.stdin is not None
        assert worker.stdout is not None
        print(json.dumps(job), file=worker.stdin, flush=True)
        result: dict[str, Any] = json.loads(worker.stdout.readline())
        assert result.get("error") in (None, "the check failed")
        assert set(self.precious.values()) <= {each.content for each in self.disk().values()}
        return result

    def disk(self) -> dict[str, Seen]:
        files = {path: path.stat() for path in self.root.rglob("*") if path.is_file()}
        return {
            str(path.relative_to(self.root)): Seen(
                path.read_text(), it.st_mode & 0o7777, it.st_uid, it.st_gid
            )
            for path, it in files.items()
        }

    def visible(self) -> dict[str, Seen]:
        return {
            name: it for name, it in self.disk().items() if not re.search(r"kvstore-|\.lock", name)
        }

    def contents(self) -> dict[str, str]:
        contents = {name: each.content for name, each in self.visible().items()}
        assert contents.pop(SCRIPT, "") == self.script
        return contents

    def new_text(self) -> str:
        return f"{self.rng.getrandbits(48):x}"

    def write_as_user(self, name: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        self.users[name] = self.new_text() + self.rng.choice(["", "\n"])
        self.precious[name] = self.users[name]
        path.write_text(self.users[name])
        path.chmod(self.rng.choice([0o600, 0o640, 0o644]))
        give_to_service(path, *(self.root / each for each in Path(name).parents))

    def changed_keys(self) -> dict[str, str]:
        """Add, change, delete and rename some keys."""
        keys = dict(self.keys)
        for name in self.rng.sample(NAMES, 3):
            if name not in keys:
                keys[name] = self.rng.choice([self.users.get(name, "").strip(), self.new_text()])
            elif (action := self.rng.choice(["change", "delete", "rename"])) == "change":
                keys[name] = self.new_text()
            elif action == "delete":
                del keys[name]
            else:
                keys[self.rng.choice(NAMES)] = keys.pop(name)
        return keys

    def commit(self, keys: dict[str, str]) -> None:
        """Update the model, deliver the keys, and compare."""
        for name in keys.keys() - self.keys.keys():
            if name in self.users and self.users[name].strip() == keys[name]:
                del self.users[name]
                self.adopted.add(name)
        self.deleted = (self.deleted | self.keys.keys()) - keys.keys()
        self.adopted &= keys.keys()
        self.keys = keys
        result = self.run(keys)
        assert self.contents() == self.users | keys
        assert set(result["kept"]) == self.deleted & self.users.keys()
        for name, file in self.disk().items():
            assert not re.search(r"\.kvstore-[0-9a-f]{12}", name), "a temporary file is left"
            if ".kvstore-" in name:
                assert (file.mode, file.uid) == (0o600, SERVICE), name
                assert "/" not in name, "a program may include this copy"

    def start_from_cache(self) -> dict[str, Any]:
        """Start the program as root does, and compare its report with the kernel's verdict."""
        result = self.run(self.keys, user=ME, program=PROGRAM)
        assert sorted(result["unreadable"]) == sorted(result["denied"])
        assert self.contents() == self.users | self.keys
        for name in self.keys.keys() & self.secrets:
            assert not self.disk()[name].mode & 0o007, "a secret's permissions were widened"
        return result

    def perhaps_kill(self) -> dict[str, Any]:
        return self.rng.choice([{}, {"kill_after": self.rng.randrange(20)}])

    # --- Steps ---

    def change(self) -> None:
        keys = self.changed_keys()
        self.run(keys, rollout=self.rng.choice(["", "1"]), **self.perhaps_kill())
        self.commit(keys)

    def roll_back(self) -> None:
        before, keys = self.visible(), self.changed_keys()
        # Only root can restore its own files as they were.
        has_roots_files = any(each.uid != SERVICE for each in before.values())
        user: dict[str, Any] = {"user": ME} if has_roots_files else {}
        check = self.rng.choice([{}, {}, {"fails_in_place": True}, {"fails_in_place": False}])
        secrets = [name for name in keys if name in before and before[name].uid == SERVICE]
        options: dict[str, Any] = {**user, **check, **self.perhaps_kill()}
        result = self.run(
            keys, rollout="1", secrets=self.secrets + self.rng.choice([[], secrets]), **options
        )
        if "error" not in result:
            self.run(self.keys, **(user | self.perhaps_kill()))
            self.run(self.keys, **user)
        assert self.visible() == before
        self.commit(self.keys)

    def change_mode(self) -> None:
        path = self.root / self.rng.choice(sorted(self.keys))
        give_to_service(path)
        path.chmod(self.rng.choice([0o600, 0o640, 0o664]))

    def make_secret(self) -> None:
        """Set a policy, whose effect the earlier report must have predicted."""
        name = self.rng.choice(sorted(self.keys))
        give_to_service(self.root / name)  # The service's own runs must be able to read it.
        before = self.start_from_cache()
        self.secrets.append(name)
        assert (name in self.start_from_cache()["denied"]) != (name in before["readable_secrets"])

    def follow_the_warning(self) -> None:
        """Run the commands that the warning names, on files that the service can still replace."""
        if commands := self.start_from_cache()["warning"].partition("run: ")[2]:
            subprocess.run(commands, shell=True, check=True)  # as the user does
            assert self.start_from_cache()["denied"] == []
            give_to_service(*(self.root / name for name in self.keys))

    def upgrade_package(self) -> None:
        """Install a package's script and store it, or replace it as dpkg does."""
        path, is_stored = self.root / SCRIPT, bool(self.script)
        self.script = self.new_text() if is_stored else "as stored"
        path.parent.mkdir(exist_ok=True)
        path.unlink(missing_ok=True)
        path.write_text(self.script)
        path.chmod(0o755)
        give_to_service(path, path.parent)
        self.commit(self.keys)

    def edit_and_delete(self) -> None:
        name = self.rng.choice(NAMES)
        # Only the latest copy of each kind is kept, so each file gets one content from its user.
        if name in self.keys and name not in self.precious:
            self.write_as_user(name)
            self.commit({key: value for key, value in self.keys.items() if key != name})

    def use_another_prefix(self) -> None:
        script, self.script = self.script, ""
        self.run({"other": "1"}, prefix="q/")
        self.script = script
        adopted = {name: self.keys[name] for name in self.adopted}
        assert self.contents() == self.users | adopted | {"other": "1"}
        # The returned originals are compared with their keys again.
        keys, self.keys = self.keys, {}
        self.commit(keys)


def check_history(workers: Workers, root: Path, seed: int) -> None:
    history = History(workers, root, seed)
    rng = history.rng
    for name in rng.sample(NAMES, rng.choice([0, 3, 5])):
        history.write_as_user(name)
    keys, former = history.changed_keys(), (CURRENT, *FORMER)[seed % 4]
    if former == FILE_ONLY:
        written = {name: value for name, value in keys.items() if name not in history.users}
        history.run(written, former, user=SERVICE)
        history.users |= written  # It kept no record of its files.
        history.keys = {}
    elif former != CURRENT:
        history.run(keys, former, user=SERVICE)
    history.commit(keys)
    rare = [history.change_mode, history.edit_and_delete, history.use_another_prefix]
    rare += [history.make_secret, history.follow_the_warning]
    steps = rng.choices([history.change, history.roll_back] * 3 + rare, k=8)
    for step in (history.make_secret, history.upgrade_package, history.upgrade_package):
        steps.insert(rng.randrange(len(steps)), step)
    for step in steps:
        step()
        history.start_from_cache()

    # After a downgrade, keys are delivered, created files leave, and originals return. Those of
    # subfolders only survive as copies, which ``run`` checks.
    (root / SCRIPT).unlink()
    history.script = ""
    overridden = {name for name in history.keys if "/" in name}
    give_to_service(*(root / name for name in history.keys))
    keys = {name: history.keys[name] for name in history.adopted} | {"new": "1"}
    history.run(keys, rng.choice([FIRST_WITH_DIR, COPIES_BESIDE]), user=SERVICE)
    restored = {name: text for name, text in history.users.items() if name not in overridden}
    assert (restored | keys).items() <= history.contents().items() <= (history.users | keys).items()


@pytest.mark.parametrize("seed", range(12))
def test_folder_follows_the_model(workers: Workers, root: Path, seed: int) -> None:
    check_history(workers, root, seed)


@pytest.mark.search
@pytest.mark.parametrize("seed", range(12, 80))
def test_folder_follows_the_model_with_more_seeds(workers: Workers, root: Path, seed: int) -> None:
    check_history(workers, root, seed)


@pytest.mark.parametrize("former", [FIRST_WITH_DIR, COPIES_BESIDE])
def test_originals_of_an_earlier_version_move_and_return(
    workers: Workers, root: Path, former: str
) -> None:
    history = History(workers, root, 0)
    for name in NAMES:
        history.write_as_user(name)
    before, keys = history.visible(), dict.fromkeys(["main", *NAMES], "1")
    history.run(keys, former, user=SERVICE)
    assert (root / "d/.b.kvstore-original").exists()
    history.commit(keys)
    history.commit({"main": "1"})
    assert before.items() <= history.visible().items()


def test_service_starts_after_a_job_as_root_with_the_earlier_version(
    workers: Workers, root: Path
) -> None:
    history = History(workers, root, 0)
    history.write_as_user("a")
    history.run({"a": "1"}, FIRST_WITH_DIR, user=ME)
    history.run({"a": "2"}, user=SERVICE)
    assert history.contents() == {"a": "2"}
