"""``apply --watch`` applies whole commits or stable files, and survives errors."""

import logging
import os
import subprocess

import msgspec
import pytest

from kvstore.client.rpc.kv import KvMethods
from kvstore.errors import ConfigError, ErrorKind
from kvstore.tools.gitops.apply_watch import ApplyLoop
from kvstore.tools.gitops.sources import SourcePoller, read_keys
from kvstore.types import ChangeRequest

pytest_plugins = ["kvstore.testing.fixtures"]

SETTINGS = "prefix: config/\n"
ANONYMOUS = {
    **{f"GIT_{who}_{what}": "x" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")},
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_CONFIG_SYSTEM": os.devnull,
}


@pytest.fixture
def git(tmp_path, monkeypatch):
    """Return a Git runner for a new repository, with keys in its ``config`` folder."""
    for name, text in ANONYMOUS.items():
        monkeypatch.setenv(name, text)
    location = tmp_path / "checkout"

    class Git:
        location = tmp_path / "checkout" / "config"

        def __call__(self, *arguments: str) -> str:
            command = ["git", "-C", str(location), *arguments]
            done = subprocess.run(command, check=True, capture_output=True, text=True)
            return done.stdout.strip()

    git = Git()

    (location / "config" / "db").mkdir(parents=True)
    git("init", "--quiet", "--initial-branch=main")
    (location / "config" / ".kvstore.yaml").write_text(SETTINGS)
    (location / "config" / "port").write_text("8080")
    (location / "config" / "db" / "host").write_text("db1\n")
    (location / "README.md").write_text("no key")
    git("add", ".")
    git("commit", "--quiet", "--message=first")
    return git


@pytest.fixture
def log(caplog):
    caplog.set_level(logging.INFO, "kvstore.apply")
    # The in-process node logs event loop stalls on a busy machine.
    with caplog.filtering(logging.Filter("kvstore.apply")):
        yield caplog


def follower(db, location, branch="", *, uncommitted=False, prune=True) -> ApplyLoop:
    def no_pause(seconds: float) -> None:
        raise AssertionError(f"waits for {seconds} s")

    tell = logging.getLogger("kvstore.apply").warning
    states = SourcePoller(location, branch, uncommitted=uncommitted, report=tell)
    return ApplyLoop(db, states, ChangeRequest(prune=prune), pause=no_pause)


def stored(db) -> dict[str, str]:
    return {item.key.removeprefix("config/"): item.text for item in db.items("config/")}


def test_commits_are_applied_whole_and_uncommitted_changes_are_not(git, db, log):
    watch = follower(db, git.location)
    (git.location / "port").write_text("not committed")
    watch.poll()
    assert stored(db) == {"port": "8080", "db/host": "db1"}
    commit = git("rev-parse", "HEAD")[:12]
    revision = db.get("config/port").revision
    assert log.messages == [f"commit {commit}: 2 added, revision {revision}"]
    watch.poll()
    git("rm", "--quiet", "config/db/host")
    git("commit", "--quiet", "--all", "--message=second")
    watch.poll()
    assert stored(db) == {"port": "not committed"}
    git("revert", "--no-edit", "HEAD")
    watch.poll()
    assert stored(db) == {"port": "8080", "db/host": "db1"}
    assert len(log.messages) == 3


def test_branch_is_followed_without_a_checkout(git, db):
    watch = follower(db, git.location, "next")
    git("branch", "next")
    watch.poll()
    (git.location / "port").write_text("9")
    git("commit", "--quiet", "--all", "--message=on main")
    watch.poll()
    assert stored(db)["port"] == "8080"
    git("branch", "--force", "next", "main")
    watch.poll()
    assert stored(db)["port"] == "9"


def test_link_may_be_switched_between_checkouts(git, db, tmp_path):
    git("worktree", "add", "--quiet", "--detach", str(tmp_path / "second"), "HEAD")
    link = tmp_path / "current"
    link.symlink_to(git.location.parent)
    watch = follower(db, link / "config")
    watch.poll()
    second = tmp_path / "second"
    (second / "config" / "port").write_text("9")
    subprocess.run(["git", "-C", str(second), "commit", "-qam", "x"], check=True)
    (tmp_path / "new").symlink_to(second)
    (tmp_path / "new").replace(link)
    watch.poll()
    assert stored(db)["port"] == "9"


def test_files_are_applied_once_stable(db, tmp_path, log):
    (tmp_path / ".kvstore.yaml").write_text(SETTINGS)
    (tmp_path / "port").write_text("80")
    watch = follower(db, tmp_path, uncommitted=True)
    watch.poll()
    assert stored(db) == {}
    (tmp_path / "port").write_text("8080")
    watch.poll()
    assert stored(db) == {}
    watch.poll()
    assert stored(db) == {"port": "8080"}
    watch.poll()
    assert log.messages == [f"the files: 1 added, revision {db.get('config/port').revision}"]


def test_files_are_used_without_a_repository_with_one_warning(db, tmp_path, log, monkeypatch):
    monkeypatch.setenv("GIT_CEILING_DIRECTORIES", str(tmp_path.parent))
    (tmp_path / "keys.yaml").write_text(f"{SETTINGS}keys:\n  port: 1\n")
    watch = follower(db, tmp_path / "keys.yaml")
    for _ in range(3):
        watch.poll()
    assert stored(db) == {"port": "1"}
    assert log.messages[0].startswith("applying the files, because commits cannot be read (git: ")
    assert len(log.messages) == 2


def test_invalid_state_is_logged_once_and_the_next_is_applied(git, db, log):
    watch = follower(db, git.location)
    (git.location / "100%").write_text("")
    git("add", ".")
    git("commit", "--quiet", "--message=wrong")
    watch.poll()
    watch.poll()
    assert stored(db) == {}
    (message,) = log.messages
    assert ": not applied: " in message
    assert "100%: invalid escape '%'" in message
    git("rm", "--quiet", "config/100%")
    git("commit", "--quiet", "--message=fixed")
    watch.poll()
    assert stored(db)["port"] == "8080"


def test_store_error_is_logged_once_and_retried(git, db, log, monkeypatch):
    watch = follower(db, git.location)

    def reject(*_: object, **__: object) -> None:
        raise ErrorKind.PERMISSION_DENIED.error()

    with monkeypatch.context() as patch:
        patch.setattr("kvstore.tools.gitops.apply_watch.run_change", reject)
        watch.poll()
        watch.poll()
    assert len(log.messages) == 1
    assert "permission denied ('kvstore whoami' shows your permissions" in log.messages[0]
    watch.poll()
    assert stored(db)["port"] == "8080"


def test_briefly_empty_folder_deletes_nothing(git, db, log):
    watch = follower(db, git.location)
    watch.poll()
    git("rm", "--quiet", "config/port", "config/db/host")
    git("commit", "--quiet", "--message=all")
    watch.poll()
    assert stored(db) == {"port": "8080", "db/host": "db1"}
    assert "there are no keys to apply, and --prune would delete all 2" in log.messages[-1]


def test_large_folder_is_polled_less_often(db, tmp_path, root):
    pauses = []

    def pause(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 2:
            raise KeyboardInterrupt

    times = iter((0.0, 0.1, 1.0, 3.0))
    states = SourcePoller(tmp_path, "", uncommitted=True, report=print)
    ApplyLoop(db, states, ChangeRequest(prune=False), pause=pause, clock=lambda: next(times)).run(
        5.0
    )
    assert pauses == [5.0, 20.0]


def test_a_commit_can_be_read_without_a_checkout(git):
    first = git("rev-parse", "HEAD")
    (git.location / "port").write_text("9")
    git("commit", "--quiet", "--all", "--message=second")
    assert read_keys(git.location, first).values[b"port"] == b"8080"
    assert read_keys(git.location, "main").values[b"port"] == b"9"
    (git.location / "all.yaml").write_text(f"{SETTINGS}keys: {{a: on}}\n")
    git("add", ".")
    git("commit", "--quiet", "--message=third")
    (git.location / "all.yaml").write_text("")
    assert read_keys(git.location / "all.yaml", "HEAD").values == {b"a": b"on"}
    for branch, message in (
        ("none", "there is no branch or commit"),
        ("--help", "invalid branch name"),
    ):
        with pytest.raises(ConfigError, match=f"--branch {branch}: .*{message}"):
            read_keys(git.location, branch)


def test_link_that_leaves_a_commit_is_rejected(git):
    (git.location / "link").symlink_to("/etc/hostname")
    git("add", ".")
    git("commit", "--quiet", "--message=link")
    with pytest.raises(ConfigError, match=r"config in \w{12}/link is a link to an outside path"):
        read_keys(git.location, "HEAD")


def test_git_uses_the_folders_repository_inside_a_hook(git, monkeypatch):
    monkeypatch.setenv("GIT_DIR", "/nowhere")
    assert read_keys(git.location, "HEAD").values[b"port"] == b"8080"


def test_commit_is_read_through_checkout_filters(git):
    # Like tools that encrypt files in a repository.
    git("config", "filter.secret.clean", "tr a-z n-za-m")
    git("config", "filter.secret.smudge", "tr a-z n-za-m")
    (git.location / ".gitattributes").write_text("password filter=secret\n")
    (git.location / "password").write_text("hello")
    git("add", ".")
    git("commit", "--quiet", "--message=secret")
    assert git("cat-file", "blob", "HEAD:config/password") == "uryyb"
    assert read_keys(git.location, "HEAD").values[b"password"] == b"hello"


def test_repository_of_another_user_is_reported_with_the_fix(git, db, log, monkeypatch):
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    watch = follower(db, git.location)
    watch.poll()
    watch.poll()
    assert stored(db) == {"port": "8080", "db/host": "db1"}
    assert "git config --global --add safe.directory" in log.messages[0]


def test_no_fallback_to_files_after_a_commit_was_read(git, db, log):
    watch = follower(db, git.location)
    watch.poll()
    (git.location / "port").write_text("not committed")
    (git.location.parent / ".git").rename(git.location.parent / "away")
    for _ in range(3):
        watch.poll()
    assert stored(db)["port"] == "8080"
    assert "not a git repository" in log.messages[-1]
    (git.location.parent / "away").rename(git.location.parent / ".git")
    git("commit", "--quiet", "--all", "--message=second")
    watch.poll()
    assert stored(db)["port"] == "not committed"


def test_skipped_files_are_logged_once_and_their_keys_stay(git, db, log):
    db.put("config/.env", "mine")
    (git.location / ".env").write_text("other")
    git("add", ".")
    git("commit", "--quiet", "--message=hidden")
    watch = follower(db, git.location)
    watch.poll()
    watch.poll()
    assert stored(db)[".env"] == "mine"
    assert [message.partition(": ")[2] for message in log.messages[:-1]] == [
        "skipped .env (hidden)",
        "to store a hidden file, write its dot as %2E: the file %2Eenv becomes the key .env",
        "not pruning config/.env: its file is skipped or ignored",
    ]


def test_link_switched_to_another_folder_of_the_same_commit_is_applied(git, db, tmp_path):
    other = git.location.parent / "other"
    other.mkdir()
    (other / ".kvstore.yaml").write_text(f"{SETTINGS}keys: {{port: 1, db/user: app}}")
    git("add", ".")
    git("commit", "--quiet", "--message=other")
    link = tmp_path / "current"
    link.symlink_to(git.location)
    watch = follower(db, link)
    watch.poll()
    link.unlink()
    link.symlink_to(other)
    watch.poll()
    assert stored(db) == {"port": "1", "db/user": "app"}


@pytest.mark.parametrize("difference", [{"cluster_id": 7}, {"revision": 1}])
def test_commit_is_applied_again_to_a_replaced_cluster(git, db, log, monkeypatch, difference):
    watch = follower(db, git.location)
    watch.poll()
    db.delete_prefix("config/")
    watch.poll()
    assert stored(db) == {}
    get = KvMethods.get

    def from_another_cluster(*arguments, **options):
        response = get(*arguments, **options)
        assert response.header is not None
        header = msgspec.structs.replace(response.header, **difference)
        return msgspec.structs.replace(response, header=header)

    monkeypatch.setattr(KvMethods, "get", from_another_cluster)
    watch.poll()
    assert stored(db) == {"port": "8080", "db/host": "db1"}
    assert log.messages[1].startswith("the cluster was replaced or restored")


def test_outage_is_logged_without_a_new_commit(git, db, log, monkeypatch):
    pauses: list[float] = []
    states = SourcePoller(git.location, "", uncommitted=False, report=print)
    watch = ApplyLoop(db, states, ChangeRequest(prune=False), pause=pauses.append)
    watch.poll()
    get = KvMethods.get

    def without_leader(*arguments, **options):
        if len(pauses) < 3:
            raise ErrorKind.NO_LEADER.error()
        return get(*arguments, **options)

    monkeypatch.setattr(KvMethods, "get", without_leader)
    watch.poll()
    watch.poll()
    assert log.messages[1:] == [
        "waiting: etcdserver: no leader; nothing is applied until the store is available",
        "resumed: the store is available again",
    ]
