"""Every test runs in exactly one tier, and each tier has what it promises."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Final

import pytest

from tests.support import collection, tiers
from tests.support.tiers import ROOT

TARGETS: Final = ("test", "test-extended", "test-release", "test-searches")
CI_TARGETS: Final = TARGETS[:2]
COLLECT: Final = """
import json, pathlib, sys, pytest

class Plugin:
    def pytest_collection_finish(self, session):
        marks = {it.nodeid: [mark.name for mark in it.iter_markers()] for it in session.items}
        pathlib.Path(sys.argv[1]).write_text(json.dumps(marks))

sys.exit(pytest.main(["--collect-only", "-qq", "-pno:cacheprovider"], [Plugin()]))
"""
RUNS: Final = [
    (target, expression)
    for target in TARGETS
    for recipe in re.findall(
        rf"(?m)^{target}:.*\n(?:\t.*\n)+", (ROOT / "Makefile").read_text("utf-8")
    )
    for expression in re.findall(r'-m "([^"]+)"', recipe)
]
"""Each target's ``-m`` expressions."""


def targets_of(path: Path, marks: set[str]) -> list[str]:
    """Return the target of each run that imports a test's file and selects the test."""
    names = defaultdict(bool, dict.fromkeys(marks, True))
    return [
        target
        for target, expression in RUNS
        if eval(expression, {}, names) and collection.may_select_from(path, expression)
    ]


@pytest.fixture(scope="module")
def targets(tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[str]]:
    """Collect all tests, and return the targets that run each."""
    output = tmp_path_factory.mktemp("tiers") / "marks.json"
    subprocess.run([sys.executable, "-c", COLLECT, output], cwd=ROOT, check=True)
    return {
        test: targets_of(ROOT / test.partition("::")[0], set(marks))
        for test, marks in json.loads(output.read_bytes()).items()
    }


def targets_running(targets: dict[str, list[str]], part: str) -> set[str]:
    """Return the targets of the tests whose ID contains a string."""
    return {
        name
        for test, names in targets.items()
        # The IDs in this file contain the string as a parameter.
        if part in test and not test.startswith("tests/test_tiers.py")
        for name in names
    }


@pytest.mark.long
def test_every_test_runs_in_exactly_one_tier(targets: dict[str, list[str]]) -> None:
    assert {test: names for test, names in targets.items() if len(names) != 1} == {}
    assert {name for (name,) in targets.values()} == set(TARGETS)


@pytest.mark.long
def test_every_package_has_quick_tests(targets: dict[str, list[str]]) -> None:
    by_folder: defaultdict[Path, set[str]] = defaultdict(set)
    for test, names in targets.items():
        if test.startswith(("tests/kvstore/", "tests/raft/", "tests/wal/")):
            by_folder[Path(test.partition("::")[0]).parent].update(names)
    assert [folder for folder, names in by_folder.items() if "test" not in names] == []


@pytest.mark.long
@pytest.mark.parametrize(
    "part",
    [
        "containers/test_compose.py::test_readme_command",
        "containers/test_compose.py::test_secure_cluster_keeps_its_data",
        "deployment/test_systemd.py",
        "kubernetes/chart_suite.py::test_upgrade_is_applied",
        "drills/test_drills.py::test_drill[",
        "test_upgrade_can_be_rolled_back_while_clients_write",
        "upgrades/test_upgrade_order.py",
    ],
)
def test_ci_runs_a_variant_of_each_slow_suite(targets: dict[str, list[str]], part: str) -> None:
    assert "test-extended" in targets_running(targets, part)


@pytest.mark.long
@pytest.mark.parametrize(
    "part", ["tests/compatibility/", "test_former_formats.py", "_recipes.py", "e2e/security/"]
)
def test_promises_do_not_wait_for_a_release(targets: dict[str, list[str]], part: str) -> None:
    used = targets_running(targets, part)
    assert "test-extended" in used
    assert "test-release" not in used


@pytest.mark.parametrize(
    ("name", "declared", "tier"),
    [
        ("wal/test_new.py", set(), "quick"),
        ("wal/test_new.py", {"long"}, "extended"),
        ("wal/test_new.py", {"e2e"}, "extended"),
        ("e2e/gateway/test_new.py", set(), "extended"),
        ("clients/new_suite.py", set(), "extended"),
        ("e2e/test_jobs.py", set(), "quick"),
    ],
)
def test_new_test_runs_in_ci(name: str, declared: set[str], tier: str) -> None:
    assert tiers.all_marks(ROOT / "tests" / name, declared) - {"e2e", "long"} == {tier}


def test_ci_script_and_workflow_run_the_tiers() -> None:
    (defaults,) = re.findall(r"set -- (.*)", (ROOT / ".ci/run").read_text("utf-8"))
    workflow = (ROOT / ".github/workflows/ci.yml").read_text("utf-8")
    on_push, nightly = (" ".join(json.loads(jobs)) for jobs in re.findall(r"'(\[.*\])'", workflow))
    assert on_push == defaults
    assert {*CI_TARGETS, "types", "layers"} <= set(defaults.split())
    assert set(TARGETS) - set(CI_TARGETS) <= set(nightly.split())


def test_extended_files_exist() -> None:
    assert [path for path in tiers.extended_files() if not path.is_file()] == []
