"""The commands that warn about files that a program has no permission to read."""

import json
import os
import stat
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

import kvstore.types as t
from kvstore.client import Client, Store
from kvstore.health.models import Problem
from kvstore.health.rollout_checks import check_rollouts
from kvstore.types import calls
from kvstore.types.unreadable_files import WARNINGS_MAX, secret_warnings, unreadable_warnings

pytest_plugins = ["kvstore.testing.fixtures"]

Run = Callable[..., tuple[int, bytes, str]]
FIX = "chgrp bind /etc/bind/keys && chmod 640 /etc/bind/keys"


def report(db: Store, workers: Sequence[t.FileAccess] = (), **fields: Any) -> None:
    access = t.FileAccess("bind", "bind", "/etc/bind", **fields) if fields else None
    reporter = t.Reporter([b"dns/"], "ns1", "1", format=t.FILES_FORMAT)
    request = t.ConfigReportRequest(
        reporter, 1, ttl=300, file_access=access, worker_access=list(workers)
    )
    Client.of(db.transport).call(calls.CONFIG_REPORT, request)


def findings(db: Store) -> list[Problem]:
    status = Client.of(db.transport).call(calls.ROLLOUT_STATUS, t.RolloutStatusRequest())
    return list(check_rollouts(status))


@pytest.mark.parametrize("prefix", ["dns/keys", "dns/", "d"])
def test_policy_names_the_files_that_it_makes_unreadable(db: Store, run: Run, prefix: str) -> None:
    for name in ("keys", "shared"):
        db.put(f"dns/{name}", "1")
    run("policy", "set", "dns/keys", "--quota=1MB")
    report(db, readable_secrets=["shared"])
    error = run("policy", "set", prefix, "--secret", "--dry-run")[2]
    assert "ns1: only its owner can read a secret file" in error
    assert f"run: {FIX}\n" in error
    assert "chgrp" not in run("policy", "set", prefix)[2]


@pytest.mark.parametrize("fields", [{}, {"readable_secrets": ["keys"]}])
def test_program_that_can_read_its_secrets_gets_no_warning(
    db: Store, run: Run, fields: dict[str, Any]
) -> None:
    db.put("dns/keys", "1")
    report(db, **fields)
    assert "chgrp" not in run("policy", "set", "dns/", "--secret")[2]
    assert "chgrp" not in run("put", "dns/keys", "2")[2]
    assert b"chgrp" not in run("rollout", "status")[1]


@pytest.mark.parametrize("command", ["apply", "rollout"])
def test_plan_warns_about_a_new_secret_file(
    db: Store, run: Run, tmp_path: Path, command: str
) -> None:
    run("policy", "set", "dns/keys", "--secret")
    report(db, readable_secrets=[])
    for name in ("keys", "plain"):
        (tmp_path / name).write_text("1")
    error = run(command, str(tmp_path), "--prefix=dns/", "--dry-run")[2]
    assert error.count(f"run: touch /etc/bind/keys && {FIX}\n") == 1


def test_fix_for_new_secret_files_creates_their_folders(tmp_path: Path) -> None:
    names = ["top.key", "keys/a.key", "keys/old zones/b.key"]
    access = t.FileAccess("bind", str(os.getgid()), str(tmp_path))
    commands = access.secret_warning(names, names).partition("run: ")[2]
    subprocess.run(["/bin/sh", "-c", commands], check=True)
    assert [stat.S_IMODE((tmp_path / name).stat().st_mode) for name in names] == [0o640] * 3


def test_status_and_doctor_name_the_fix(db: Store, run: Run) -> None:
    report(db, unreadable=[t.UnreadablePath("keys", 0o640)])
    assert FIX.encode() in run("rollout", "status")[1]
    (instance,) = json.loads(run("rollout", "status", "-w", "json")[1])["instances"]
    assert instance["file_warning"].endswith(FIX)
    (problem,) = findings(db)
    assert problem.id == "instances-unreadable-files"
    assert FIX in f"{problem.advice} {problem.command}"


def test_doctor_only_notes_a_file_that_the_program_may_have_read_as_root(db: Store) -> None:
    report(db, unreadable=[t.UnreadablePath("keys", 0o640)])
    (problem,) = findings(db)
    assert problem.severity == "info"
    assert "cannot know when a program reads a file" in problem.advice


def test_doctor_names_the_programs_with_other_unreadable_files() -> None:
    paths = [t.UnreadablePath("keys", 0o640)]
    instances = [
        t.InstanceReport(name=name, file_access=t.FileAccess(name, name, "/etc", "", unreadable))
        for name, unreadable in [("haproxy", paths), ("bind", []), ("lighttpd", paths)]
    ]
    problems = check_rollouts(t.RolloutStatusResponse(instances=instances))
    (problem,) = (each for each in problems if each.id == "instances-unreadable-files")
    assert "This affects haproxy, lighttpd;" in problem.advice


def workers(**fields: Any) -> list[t.FileAccess]:
    return [t.FileAccess("www", "bind", "/etc/bind", **fields)]


def test_policy_warns_once_about_workers(db: Store, run: Run) -> None:
    db.put("dns/keys", "1")
    report(db, workers())
    error = run("policy", "set", "dns/keys", "--secret")[2]
    assert "workers run as user www, and will be unable to read /etc/bind/keys" in error
    assert "harmless if only root reads the file" in error
    assert f"run: {FIX}\n" in error
    assert "chgrp" not in run("policy", "set", "dns/keys", "--secret")[2]


def test_only_the_write_that_creates_a_secret_file_warns_about_workers(db: Store, run: Run) -> None:
    run("policy", "set", "dns/keys", "--secret")
    report(db, workers())
    assert run("put", "dns/keys", "1")[2].count("workers run as user www, and may be unable") == 1
    assert "chgrp" not in run("put", "dns/keys", "1")[2]
    assert "chgrp" not in run("put", "dns/keys", "2")[2]
    assert "chgrp" not in run("put", "dns/plain", "1")[2]


@pytest.mark.parametrize(
    "fields", [{"readable_secrets": ["keys"]}, {"unreadable": [t.UnreadablePath("keys", 0o640)]}]
)
def test_workers_that_lose_no_access_get_no_warning_anywhere(
    db: Store, run: Run, fields: dict[str, Any]
) -> None:
    db.put("dns/keys", "1")
    report(db, workers(**fields))
    assert "chgrp" not in run("policy", "set", "dns/", "--secret")[2]
    assert b"chgrp" not in run("rollout", "status")[1]
    assert findings(db) == []


def test_fleet_gets_a_limited_number_of_warnings_with_quoted_paths() -> None:
    paths = [t.UnreadablePath("a; b", 0o640)]
    instances = [
        t.InstanceReport(name=f"n{n}", file_access=t.FileAccess("u", "g", f"/{n // 2}", "", paths))
        for n in range(2 * WARNINGS_MAX + 4)
    ]
    warnings = unreadable_warnings(instances)
    assert len(warnings) == WARNINGS_MAX + 1
    assert warnings[0].startswith("n0, n1: ")
    assert warnings[0].endswith("chmod 640 '/0/a; b'")


def test_hosts_with_their_own_layers_do_not_each_scan_all_secret_keys() -> None:
    comparisons = []

    class Key(bytes):
        def startswith(self, *arguments: Any) -> bool:
            comparisons.append(self)
            return super().startswith(*arguments)

    layers = [b"hosts/%d/" % number for number in range(200)]
    names = [f"{number:03}" for number in range(100)]
    access = t.FileAccess("u", "g", "/etc", readable_secrets=names[: t.ACCESS_PATHS_MAX])
    instances = [t.InstanceReport(prefixes=[layer], file_access=access) for layer in layers]
    keys = [Key(layer + name.encode()) for layer in layers for name in names]
    (warning,) = secret_warnings(instances, keys)
    unreadable = names[t.ACCESS_PATHS_MAX : 2 * t.ACCESS_PATHS_MAX]
    assert warning.endswith("chmod 640 " + " ".join(f"/etc/{name}" for name in unreadable))
    assert len(comparisons) <= len(keys)
