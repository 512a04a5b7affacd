"""The tools that select, schedule, measure and skip tests."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e import pacing
from tests.support import changed, collection, durations, tools

TREE = {
    "tests/test_chart.py": "",
    "tests/kvstore/test_limits_docs.py": "",
    "tests/kvstore/store/test_store.py": "from tests.support.disk import Disk",
    "tests/kvstore/store/mvcc/test_txn.py": "from tests.support import chart, disk",
    "tests/kvstore/store/mvcc/test_range.py": "from tests.support.disks import Disk",
    "tests/wal/test_wal.py": "",
    "tests/e2e/test_jobs.py": "",
    "tests/e2e/gateway/test_edge.py": "",
}
BUSY_CHILD = """
import subprocess, sys

def test_child():
    code = "import time\\nwhile time.process_time() < 0.2: pass"
    subprocess.run([sys.executable, "-c", code], check=True)
"""


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("wal/segment.py", {"wal"}),
        ("kvstore/store/mvcc/tree.json", {"txn", "range"}),
        ("kvstore/store/commands.py", {"store"}),
        ("kvstore/store/untested/module.py", {"store"}),
        ("tests/kvstore/store/mvcc/test_txn.py", {"txn"}),
        ("tests/kvstore/store/test_deleted.py", set()),
        ("tests/kvstore/store/conftest.py", {"store", "txn", "range"}),
        ("tests/support/disk.py", {"store", "txn"}),
        ("tests/wal/golden/segment.bin", {"wal"}),
        ("tests/e2e/launcher.py", {"jobs", "edge"}),
        ("docs/reference/limits.md", {"chart", "limits_docs"}),
    ],
)
def test_change_selects_the_tests_of_its_folder(
    tmp_path: Path, path: str, expected: set[str]
) -> None:
    for name, text in TREE.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    selected = changed.select_tests(tmp_path, [path])
    assert {Path(name).stem.removeprefix("test_") for name in selected} == expected


def test_changes_include_committed_edited_and_new_files(tmp_path: Path) -> None:
    def git(*arguments: str) -> None:
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.com")
        subprocess.run(["git", *identity, *arguments], cwd=tmp_path, check=True)

    def commit(name: str) -> None:
        (tmp_path / name).write_text(name)
        git("add", name)
        git("commit", "--no-gpg-sign", "-m", name)

    git("init", "--initial-branch=main")
    commit("edited")
    git("branch", "feature")
    commit("only on main")
    git("switch", "feature")
    commit("committed")
    (tmp_path / "edited").write_text("changed")
    (tmp_path / "new file").touch()
    assert changed.changed_files(tmp_path, "main") == ["committed", "edited", "new file"]


@pytest.mark.parametrize(
    ("idle_from", "unclaimed_from", "expected_seconds"),
    [(99, 0, 0), (0, 99, 1), (99, 7, 7), (5, 99, 5.5)],
    ids=["unclaimed core", "idle machine", "busy until a file ends", "busy, then idle"],
)
def test_file_waits_for_a_core_or_for_idle_time(
    idle_from: float, unclaimed_from: float, expected_seconds: float
) -> None:
    now = 0.0

    def sleep(seconds: float) -> None:
        nonlocal now
        now += seconds

    pacing.wait_for_capacity(
        lambda: now >= unclaimed_from, lambda: max(0.0, now - idle_from), sleep, lambda: now
    )
    assert now == pytest.approx(expected_seconds, abs=1.5 * pacing.POLL_SECONDS)


def test_workers_count_each_others_files(tmp_path: Path) -> None:
    first, second = (pacing.Admission(tmp_path, name, cores=2) for name in ("first", "second"))
    with first.running():
        with second.running():
            assert first.count_running() == 2
        assert second.count_running() == 1
    assert first.count_running() == 0


@pytest.mark.e2e
def test_paced_workers_record_the_cpu_time_of_children(tmp_path: Path) -> None:
    names = ("test_a.py", "test_b.py", "test_c.py")
    for name in names:
        (tmp_path / name).write_text(BUSY_CHILD)
    plugins = ("-p", "xdist.plugin", "-p", durations.__name__, "-p", pacing.__name__)
    options = ("-n2", "--dist=loadfile", "--pace", "--record-durations=times.tsv")
    subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, *options],
        cwd=tmp_path,
        env={"PYTHONPATH": str(durations.ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        check=True,
    )
    rows = [line.split("\t") for line in (tmp_path / "times.tsv").read_text().splitlines()]
    assert sorted(test for _, _, test in rows) == [f"{name}::test_child" for name in names]
    assert all(float(cpu_seconds) > 0.15 for _, cpu_seconds, _ in rows)


@pytest.mark.parametrize(
    ("text", "has_long", "has_short"),
    [
        ("def test(): ...", False, True),
        ("@pytest.mark.long\ndef test(): ...", True, True),
        ("SEEDS = [1, *only_search([2])]", True, True),
        ("pytestmark = pytest.mark.long", True, False),
        ("pytestmark = [\n    pytest.mark.e2e,\n    pytest.mark.long,\n]", True, False),
        ("pytestmark = [pytest.mark.e2e]\n@pytest.mark.long\ndef test(): ...", True, True),
    ],
)
def test_text_of_a_file_shows_which_runs_need_it(
    tmp_path: Path, text: str, has_long: bool, has_short: bool
) -> None:
    file = tmp_path / "test_a.py"
    file.write_text(text)
    assert collection.may_have_tests(file, is_long=True) == has_long
    assert collection.may_have_tests(file, is_long=False) == has_short


@pytest.mark.e2e
def test_long_test_that_the_long_run_would_miss_fails_the_short_run(tmp_path: Path) -> None:
    (tmp_path / "test_a.py").write_text("from pytest import mark as m\n@m.long\ndef test(): ...")
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", collection.__name__, "-m", "not long"],
        cwd=tmp_path,
        env={"PYTHONPATH": str(durations.ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == pytest.ExitCode.TESTS_FAILED
    assert "test_a.py::test would never run" in result.stdout


def test_table_keeps_unmeasured_files_and_drops_deleted_ones(tmp_path: Path) -> None:
    table, record = tmp_path / "table", tmp_path / "record"
    table.write_text("tests/test_alerts.py 5\ntests/test_deleted.py 7\ntests/test_release.py 9\n")
    record.write_text("".join(f"1.4\t0.1\ttests/test_alerts.py::test[{it}]\n" for it in "a b"))
    durations.update_table([record], table)
    expected = {"tests/test_alerts.py": 4, "tests/test_release.py": 9}
    assert durations.read_file_seconds(table) == expected


@pytest.mark.parametrize(
    ("script", "is_usable"),
    [
        (None, False),
        ("echo go version go1.19.8 linux/amd64", False),
        ("echo go version go1.9 linux/amd64", False),
        ("echo go: cannot download go1.26.7 >&2; exit 1", False),
        ("echo go version go1.26.7 linux/amd64", True),
        ("echo go version go1.100 linux/amd64", True),
    ],
)
def test_missing_or_older_go_skips_with_a_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str | None, is_usable: bool
) -> None:
    (tmp_path / "go.mod").write_text("module example\n\ngo 1.26.7\n")
    if script is not None:
        (tmp_path / "go").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "go").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    if is_usable:
        assert tools.go_problem(tmp_path) == ""
    else:
        with pytest.raises(pytest.skip.Exception, match=r"needs go 1\.26\.7 or newer"):
            tools.require_go(tmp_path)


@pytest.mark.parametrize("pytest_status", [0, 1])
@pytest.mark.parametrize(
    ("arguments", "summary"),
    [
        (["test", "ARGS="], "make test-extended"),
        (["test", "ARGS=-k 'a or b'"], "Only ruff and the tests that ARGS selects ran."),
        (["test-changed"], "Selected files in:\n  tests/wal\nNot run here: long tests"),
    ],
)
def test_make_reports_the_omitted_tests(
    arguments: list[str], summary: str, pytest_status: int, tmp_path: Path
) -> None:
    python = tmp_path / "python"
    python.write_text(
        f'#!/bin/sh\n[ "$2" = pytest ] && exit {pytest_status}\n'
        "echo tests/wal/test_a.py tests/wal/test_b.py\n"
    )
    python.chmod(0o755)
    stubs = ["BIN=.", "DEV_STAMP=", "MAKE=true"]
    command = ["make", "-f", str(changed.ROOT / "Makefile"), *stubs, *arguments]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert summary in result.stdout
    assert bool(result.returncode) == bool(pytest_status)
