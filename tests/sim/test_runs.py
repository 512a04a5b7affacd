"""Seeds of every profile pass all checkers, and runs are deterministic."""

import gc
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from tests.checking.violation import CHECKERS, ViolationError
from tests.sim.faults import FAULTS
from tests.sim.profile import PROFILES, Profile
from tests.sim.run import Campaign, Report, minimize, run, run_campaign
from tests.sim.schedule import Fault, draw
from tests.sim.situations import SITUATIONS
from tests.sim.workloads import WORKLOADS
from tests.support.length import only_search

SEED = 1
MORE_SEEDS = range(2, 11)
"""The seeds for ``make test-searches``; ``make sim`` continues from there."""
DIGEST_OF = "from tests.sim.run import run; from tests.sim.profile import PROFILES; \
import sys; print(run(int(sys.argv[2]), PROFILES[sys.argv[1]], messages=True).digest)"


@pytest.mark.parametrize("name", PROFILES)
def test_profile_refers_only_to_known_names(name: str) -> None:
    profile = PROFILES[name]
    assert profile.faults.keys() <= FAULTS.keys()
    assert profile.workloads.keys() <= WORKLOADS.keys()
    assert profile.waiting_for.keys() <= SITUATIONS.keys()


def passes(report: Report) -> bool:
    if report.violation is not None:
        raise report.violation
    return bool(report.history.operations)


@pytest.mark.long
@pytest.mark.parametrize("seed", [SEED, *only_search(MORE_SEEDS)])
@pytest.mark.parametrize("name", PROFILES)
def test_seed_passes_all_checkers(name: str, seed: int) -> None:
    assert passes(run(seed, PROFILES[name]))


@pytest.mark.long
def test_damaged_members_replace_themselves() -> None:
    """This uses the production startup path, without an operator."""
    report = run(104, PROFILES["disk"])
    assert report.violation is None
    assert report.situations["member replaced itself"] == 1
    assert report.situations["member replaced"] == 0


@pytest.mark.long
@pytest.mark.parametrize("name", ["default", *only_search(sorted(PROFILES.keys() - {"default"}))])
def test_seed_produces_an_identical_trace(name: str) -> None:
    """Compare with another process that has a different hash seed."""
    report = run(SEED, PROFILES[name], messages=True)
    assert passes(report)
    process = subprocess.run(
        [sys.executable, "-c", DIGEST_OF, name, str(SEED)],
        env={**os.environ, "PYTHONHASHSEED": "1"},
        capture_output=True,
        text=True,
        check=True,
    )
    assert process.stdout.strip() == report.digest


def test_schedule_round_trips_through_json() -> None:
    faults = draw(5, PROFILES["default"])
    assert len(faults) > 3
    assert msgspec.json.decode(msgspec.json.encode(faults), type=list[Fault]) == faults


# --- minimization ---------------------------------------------------------------------------------


def _fails_with(numbers: set[int]) -> object:
    """Return a fake run that fails one way if it has all these faults, and another way if not."""

    def run_once(seed: int, profile: Profile, faults: list[Fault] | None) -> Report:
        schedule = draw(seed, profile) if faults is None else faults
        report = EMPTY
        report = Report(**{name: getattr(report, name) for name in report.__struct_fields__})
        report.faults = schedule
        has_all = numbers <= {fault.number for fault in schedule}
        report.violation = ViolationError("durability" if has_all else "liveness", "planted")
        return report

    return run_once


EMPTY = run(1, Profile(name="none", sizes=(1,), seconds=0.1, faults={}, workloads={}))


@pytest.mark.parametrize("numbers", [{3}, {0, 7}, {1, 2, 5, 9}])
def test_minimizer_keeps_only_the_necessary_faults(numbers: set[int]) -> None:
    profile = Profile(
        name="many", sizes=(1,), seconds=30.0, faults={"crash": 1}, workloads={"register": 1}
    )
    assert len(draw(1, profile)) > 10
    output: list[str] = []
    smaller = minimize(1, profile, output.append, _fails_with(numbers))  # type: ignore[arg-type]
    assert {fault.number for fault in smaller.faults} == numbers
    assert output


def test_minimizer_does_nothing_for_a_passing_seed() -> None:
    quiet = Profile(name="quiet", sizes=(1,), seconds=0.1, faults={}, workloads={})
    assert minimize(1, quiet, progress=pytest.fail).violation is None


# --- reports and documentation --------------------------------------------------------------------


@pytest.mark.long
def test_campaign_reports_failures_and_unreached_situations() -> None:
    campaign = run_campaign(["disk"], range(1, 3), seconds_max=60.0, processes=1)
    assert campaign.counts["seeds"] == {"disk": 2}
    campaign.add(Campaign(1.0, [("default", 7, "durability: planted")], {}))
    text = "\n".join(campaign.lines())
    missed = text.split("never reached: ")[1].splitlines()[0]
    assert "member added" in missed
    assert "leader elected" not in missed
    assert "FAILED default 7: durability: planted" in text
    assert "-m tests.sim replay --profile default 7" in text


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_run_is_aborted_when_virtual_time_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    async def spins(*_: object) -> None:
        while True:
            pass

    monkeypatch.setitem(WORKLOADS, "register", spins)
    profile = Profile(name="spins", sizes=(1,), faults={}, workloads={"register": 1})
    report = run(1, profile, work_seconds_max=1.0)
    assert report.violation is not None
    assert report.violation.checker == "liveness"
    assert "hung after" in str(report.violation)
    # The run was aborted with live tasks; collect them here, not in another test.
    gc.collect()


def _rows(heading: str) -> dict[str, str]:
    """Return the first two columns of the table under a documentation heading."""
    text = Path("docs/internals/testing.md").read_text().split(f"{heading}\n", 1)[1]
    lines = [line for line in text.split("\n#")[0].splitlines() if line.startswith("| ")]
    return dict(line.strip("| ").split(" | ", 1) for line in lines[1:])


def test_docs_list_every_profile() -> None:
    assert _rows("### Profiles").keys() == PROFILES.keys()


def test_docs_list_every_checker() -> None:
    text = Path("docs/internals/testing.md").read_text()
    for name, promise in CHECKERS.items():
        assert f"| {name} | {promise} |" in text
