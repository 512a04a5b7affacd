"""Password checks are bounded and do not leak which users exist."""

import random
from collections.abc import Callable
from typing import Any, cast

import bcrypt
import pytest

from kvstore.errors import ErrorKind
from kvstore.member.node import auth_worker
from kvstore.member.node.auth_worker import HASHES_MAX, AuthWorker
from kvstore.member.node.login_queue import BATCH_MAX, LOGINS_MAX, PICKS_PER_ROTATION, Login
from kvstore.store.auth.passwords import SALT_BYTES, hash_password
from wal.interfaces import Lane


class ImmediateLane:
    """Runs each job immediately."""

    def submit(self, job: Any, done: Any) -> None:
        done(job())


def test_failed_login_costs_the_same_for_unknown_users(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rounds: list[str] = []

    def count(name: str) -> None:
        real = getattr(bcrypt, name)

        def counted(*args: bytes) -> Any:
            rounds.append(name)
            return real(*args)

        monkeypatch.setattr(bcrypt, name, counted)

    count("hashpw")
    count("checkpw")
    hashed = hash_password("right", b"s" * SALT_BYTES, 4)
    work = AuthWorker(
        lambda: cast("Lane", ImmediateLane()), random.Random(1), 4, lambda: 0.0, lambda *_: None
    )
    # A remembered password must not make its user's failures any faster.
    work.check(Login("", "alice", "right", hashed, 1.0, lambda _: None))
    for kept in (None, None, hashed, "", hashed):
        rounds.clear()
        responses: list[Any] = []
        work.check(Login("", "alice", "wrong", kept, 1.0, responses.append))
        assert responses == [False]
        assert len(rounds) == 1


HASHED = hash_password("right", b"s" * SALT_BYTES, 4)
REJECTED = ErrorKind.TOO_MANY_REQUESTS.error()


class Rig:
    """A worker whose thread runs one job per ``step``."""

    def __init__(self) -> None:
        self.jobs: list[tuple[Any, Any]] = []
        self.timers: list[tuple[float, Callable[[], None]]] = []
        self.now = 0.0
        self.worker = AuthWorker(
            lambda: cast("Lane", self), random.Random(1), 4, lambda: self.now, self.call_later
        )

    def submit(self, job: Any, done: Any) -> None:
        self.jobs.append((job, done))

    def call_later(self, seconds: float, callback: Callable[[], None]) -> None:
        self.timers.append((seconds, callback))

    def step(self, count: int) -> None:
        """Run at most ``count`` jobs."""
        for _ in range(count):
            if self.jobs:
                job, done = self.jobs.pop(0)
                done(job())

    def log_in(self, address: str, name: str, password: str) -> list[Any]:
        results: list[Any] = []
        self.worker.check(Login(address, name, password, HASHED, self.now + 5, results.append))
        return results


@pytest.fixture
def checks(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Replace bcrypt, and record the passwords that it checks. Those starting "right" match."""
    passwords: list[str] = []

    def check_password(password: str, _hashed: str) -> bool:
        passwords.append(password)
        return password.startswith("right")

    monkeypatch.setattr(auth_worker, "check_password", check_password)
    return passwords


@pytest.mark.parametrize(
    ("address", "name", "password", "count"),
    [
        ("here", "alice", "right", BATCH_MAX),
        ("here", "alice", "outdated", BATCH_MAX),
        ("here", "bob", "guess{}", 2 * LOGINS_MAX),
        ("there", "alice", "guess{}", 2 * LOGINS_MAX),
        ("there", "user{}", "guess", LOGINS_MAX + 10),
    ],
)
def test_login_loop_delays_another_client_by_two_checks(
    address: str, name: str, password: str, count: int
) -> None:
    rig = Rig()
    loop = [rig.log_in(address, name.format(n), password.format(n)) for n in range(count)]
    other = rig.log_in("here", "alice", "right")
    assert rig.worker.rejected_total == loop.count([REJECTED]) == max(0, count - LOGINS_MAX)
    rig.step(2 if password == "right" else 3)
    assert other == [True]
    assert ([True] in loop) == (password == "right")


def test_shared_password_is_checked_once_and_released_in_batches(checks: list[str]) -> None:
    rig = Rig()
    logins = [rig.log_in(f"host{number}", "alice", "right") for number in range(BATCH_MAX + 2)]
    rig.step(1)
    assert logins == [[True]] * (BATCH_MAX + 1) + [[]]
    rig.step(1)
    assert (logins[-1], checks) == ([True], ["right"])


def test_shared_failure_is_bounded() -> None:
    rig = Rig()
    logins = [rig.log_in("", "alice", "outdated") for _ in range(BATCH_MAX + 2)]
    rig.step(1)
    assert logins == [[False]] * (BATCH_MAX + 1) + [[]]


@pytest.mark.parametrize("address", ["here", "host{}"])
@pytest.mark.parametrize("is_remembered", [False, True])
def test_right_guess_waits_for_a_full_check_of_each_earlier_guess(
    checks: list[str], address: str, is_remembered: bool
) -> None:
    rig = Rig()
    rig.log_in("here", "alice", "right")
    rig.step(is_remembered)
    guesses = [f"guess{number}" for number in range(30)]
    for number, guess in enumerate(guesses):
        rig.log_in(address.format(number), "alice", guess)
    right = rig.log_in(address.format("last"), "alice", "right")
    while not right:
        rig.step(1)
    assert (right, checks) == ([True], ["right", *guesses])


def test_password_is_forgotten_after_a_minute(checks: list[str]) -> None:
    rig = Rig()
    for _ in range(2):
        rig.log_in("", "alice", "right")
        rig.step(1)
    ((seconds, forget),) = rig.timers
    assert (seconds, checks) == (60.0, ["right"])
    forget()
    rig.log_in("", "alice", "right")
    rig.step(1)
    assert checks == ["right", "right"]


def test_abandoned_login_is_not_checked(checks: list[str]) -> None:
    rig = Rig()
    results: list[Any] = []
    first, second = (Login("", "alice", f"right{n}", HASHED, 5.0, results.append) for n in (1, 2))
    for action in (rig.worker.check, rig.worker.abandon):
        action(first)
        action(second)
    rig.step(2)
    assert (results, checks) == ([REJECTED, True], ["right1"])


@pytest.mark.usefixtures("checks")
@pytest.mark.parametrize("address_count", [1, 500])
def test_impatient_clients_with_different_passwords_get_in_one_after_another(
    address_count: int,
) -> None:
    """A check takes one tick, and a token one more. Clients wait 25 ticks, and retry after 20."""
    rig, count = Rig(), 500
    starts = {number: number % 45 for number in range(count)}
    attempts: dict[int, Login] = {}
    accepted_at: dict[Login, int] = {}

    def start(number: int) -> Login:
        def reply(result: Any) -> None:
            if result is True:
                accepted_at[login] = tick

        address = f"host{number % address_count}"
        login = Login(address, f"user{number}", f"right{number}", HASHED, 1e9, reply)
        rig.worker.check(login)
        return login

    for tick in range(count * 3 // 2):
        rig.step(1)
        for number, started in list(starts.items()):
            if tick == started:
                attempts[number] = start(number)
            elif tick == started + 25:
                rig.worker.abandon(attempts[number])
                starts[number] = tick + 20
            elif tick > started and accepted_at.get(attempts[number], tick) < tick:
                del starts[number]
    assert not starts


@pytest.mark.usefixtures("checks")
def test_abandoning_logins_cannot_starve_other_clients() -> None:
    rig = Rig()
    rig.log_in("there", "bob", "guess")
    others = [rig.log_in(f"host{number}", "alice", f"right{number}") for number in range(5)]
    for number in range(len(others) * PICKS_PER_ROTATION):
        abandoned = Login("there", "bob", "guess", HASHED, 5.0, lambda _: None)
        rig.worker.check(abandoned)
        rig.worker.abandon(abandoned)
        rig.log_in("there", "bob", f"guess{number}")
        rig.step(1)
    assert others == [[True]] * 5


def test_check_is_not_shared_across_a_password_change() -> None:
    rig = Rig()
    before = [rig.log_in("", "alice", "right") for _ in range(2)]
    after: list[Any] = []
    changed = hash_password("new", b"s" * SALT_BYTES, 4)
    rig.worker.check(Login("", "alice", "right", changed, 5.0, after.append))
    rig.step(3)
    assert (before, after) == ([[True], [True]], [False])


def test_overdue_logins_are_rejected_without_a_check() -> None:
    rig = Rig()
    logins = [rig.log_in("", "alice", f"guess{number}") for number in range(3)]
    rig.now = 5.0
    rig.step(1)
    assert logins == [[False], [REJECTED], [REJECTED]]
    assert not rig.jobs


def test_password_changes_are_bounded_and_overtake_logins() -> None:
    rig = Rig()
    for number in range(100):
        rig.log_in("", "alice", f"guess{number}")
    hashes: list[Any] = []
    for _ in range(HASHES_MAX + 1):
        rig.worker.hash("new", hashes.append)
    assert hashes == [REJECTED]
    rig.step(2)
    assert hashes[1].startswith("$2b$04$")
