"""etcd's robustness checker accepts the history of three real members under faults."""

import contextlib
import random
import subprocess
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest

from tests.chaos.faults import FAULTS
from tests.chaos.members import World, hold
from tests.chaos.report import say
from tests.e2e.processes import wait_for
from tests.support.tools import require_go

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1200)]

PROFILES = ("etcd", "etcd-put", "etcd-delete", "kubernetes", "kubernetes-churn")
FEW_FAULTS = ("cut off follower", "kill leader", "add and remove", "kill all")
MANY_FAULTS = (
    *FEW_FAULTS,
    "cut off leader",
    "kill follower",
    "pause leader",
    "pause follower",
    "restart each in turn",
    "move leader",
    "lose a directory",
)
TRAFFIC = ("reads", "writes", "compactions", "watches", "events", "progress")
COUNT_MIN = 10
CHECKER_SECONDS = 300


class Validation(msgspec.Struct):
    """The checker's output."""

    verdicts: dict[str, str]
    counts: dict[str, int]
    error: str


class History:
    """The history of one traffic profile, stored in a directory."""

    def __init__(self, checker: Path, profile: str, directory: Path) -> None:
        self._command = [str(checker), f"-profile={profile}", f"-directory={directory}"]
        self._directory = directory

    def record(self, faults: Sequence[str], seed: int) -> None:
        """Send traffic to a new cluster while the faults happen, one at a time."""
        rng, by_name = random.Random(seed), {fault.name: fault for fault in FAULTS}
        log_path = self._directory / "checker.log"
        with contextlib.ExitStack() as stack:
            world = World(self._directory, 3, seed)
            stack.enter_context(world.wires.process)
            for member in world.all_members:
                stack.callback(member.discard)
            world.start()
            log = stack.enter_context(log_path.open("wb"))
            command = [*self._command, *(member.client_url for member in world.members)]
            recorder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)
            stack.enter_context(recorder)
            stack.callback(recorder.kill)
            wait_for("the first write", lambda: revision_of(world) > 1, CHECKER_SECONDS)
            for name in rng.sample(faults, len(faults)):
                assert by_name[name].run(world, rng), f"the fault had no effect: {name}"
                world.settle()
                hold(rng, 2, 3)
            recorder.communicate(timeout=CHECKER_SECONDS)
            assert recorder.returncode == 0, log_path.read_text()[-3000:]
            world.check_equal(revision_of(world))
            world.check_running()
            world.check_logs()

    def validate(self, control: str = "") -> Validation:
        """Validate the history, after planting the control's violation."""
        command = [*self._command, f"-control={control}"]
        output = subprocess.check_output(command, timeout=CHECKER_SECONDS)
        return msgspec.json.decode(output.splitlines()[-1], type=Validation)


def revision_of(world: World) -> int:
    header = world.leader().status().header
    assert header is not None
    return header.revision


def assert_valid(history: History) -> None:
    result = history.validate()
    say(str(result.counts))
    assert set(result.verdicts.values()) == {"Success"}, result
    assert all(result.counts.get(kind, 0) >= COUNT_MIN for kind in TRAFFIC), result.counts


@pytest.fixture(scope="module")
def checker(tmp_path_factory) -> Path:
    program = tmp_path_factory.mktemp("checker") / "checker"
    sources = Path(__file__).with_name("checker")
    require_go(sources)
    subprocess.run(["go", "build", "-o", program, "."], cwd=sources, check=True)
    return program


@pytest.fixture(scope="module")
def short_history(checker, tmp_path_factory) -> History:
    history = History(checker, "etcd", tmp_path_factory.mktemp("robustness"))
    history.record(FEW_FAULTS, seed=1)
    return history


def test_history_through_crashes_and_membership_changes_is_valid(short_history):
    assert_valid(short_history)


@pytest.mark.search
@pytest.mark.parametrize(
    ("control", "verdict"),
    [("serializable", "linearizable"), ("event", "watch"), ("past", "serializable")],
)
def test_planted_violation_is_found(short_history, control, verdict):
    assert short_history.validate(control).verdicts[verdict] == "Failure"


@pytest.mark.search
@pytest.mark.parametrize(("seed", "profile"), list(enumerate(PROFILES, start=2)))
def test_history_of_each_profile_is_valid(checker, tmp_path, seed, profile):
    history = History(checker, profile, tmp_path)
    history.record(MANY_FAULTS, seed)
    assert_valid(history)
