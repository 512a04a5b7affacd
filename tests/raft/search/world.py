"""A cluster's state space, and the breadth-first search through it.

Hosts, inboxes and histories are numbered, so a state is a short tuple of integers, and the Raft
code runs only once for each distinct host and action::

    (host 1, ..., host n, inbox 1, ..., inbox n, history and remaining budgets)
"""

import pickle  # noqa: TID251 - copies our own objects, far faster than deepcopy
from collections.abc import Callable, Hashable, Iterator
from functools import cache
from typing import Any, NamedTuple

from raft import events
from raft.config import RaftConfig
from raft.messages import Message
from raft.types import Configuration, Index, NodeId, Role, SnapshotMeta, Term
from tests.raft.search.host import READS_PER_INDEX, Action, Host, Kind, Mode
from tests.raft.search.safety import ORIGIN_INDEX, Fact, History, NodeSummary, check_state, extend

STATES_MAX = 500_000
"""A scenario with more states fails, so that a passing one has been exhausted."""

State = tuple[int, ...]


class Budgets(NamedTuple):
    """How often each kind of action may happen in one run. Deliveries and syncs are unlimited.

    Attributes:
        changes: Membership changes.
        reports: Reports of the end of a snapshot transfer.
        stalls, batches: Actions in ``Mode.STALL`` and ``Mode.BATCH``.
    """

    timeouts: int = 0
    campaigns: int = 0
    ticks: int = 0
    proposals: int = 0
    reads: int = 0
    changes: int = 0
    reports: int = 0
    disconnects: int = 0
    crashes: int = 0
    log_losses: int = 0
    stalls: int = 0
    batches: int = 0


class Bounds(NamedTuple):
    """The limits of a search: the last term and heartbeat round, and the possible new members."""

    term: int
    heartbeat_round: int
    budgets: Budgets
    configurations: tuple[Configuration, ...] = ()


class Step(NamedTuple):
    """The result of an action. ``sent`` pairs each inbox's position with its additions."""

    host: int
    sent: tuple[tuple[int, int], ...]
    facts: tuple[Fact, ...]
    has_written: bool


class Move(NamedTuple):
    """The parts of a state that change when one host acts."""

    host: int
    inbox: int
    history: int
    sent: tuple[tuple[int, int], ...]


class Label(NamedTuple):
    """The cause of a move."""

    host: int
    action: int
    mode: Mode


class Numbering[T: Hashable]:
    """Numbers values in order of appearance."""

    def __init__(self) -> None:
        self.values: list[T] = []
        self._numbers: dict[T, int] = {}

    def number(self, value: T) -> int:
        number = self._numbers.setdefault(value, len(self.values))
        if number == len(self.values):
            self.values.append(value)
        return number


class World:
    """A cluster. A script leads it to a starting state with ``do`` and ``deliver``.

    Args:
        settings: Fields of ``RaftConfig``.
    """

    def __init__(self, configuration: Configuration, **settings: Any) -> None:
        self._size = len(configuration.members())
        self._fingerprints = Numbering[Hashable]()
        self._hosts: list[Host] = []
        self._pickles: list[bytes] = []
        self._summaries = Numbering[NodeSummary]()
        self._summary_of: list[int] = []
        self._actions = Numbering[Action]()
        self._inboxes = Numbering[frozenset[int]]()
        self._histories = Numbering[tuple[History, Budgets]]()
        self._bounds = Bounds(0, 0, Budgets())
        self._step = cache(self._run_step)
        self._moves = cache(self._find_moves)
        self._own_actions = cache(self._find_own_actions)
        self._merged = cache(self._merge)
        self._pruned = cache(self._prune)
        self._recorded = cache(self._record)
        self._checked = cache(self._check)
        origin = SnapshotMeta(Index(ORIGIN_INDEX), Term(ORIGIN_INDEX), configuration)
        self._state = [
            self._number_host(Host(RaftConfig(node_id=node, **settings), origin))
            for node in configuration.members()
        ]
        self._state += [self._inboxes.number(frozenset())] * self._size
        self._state.append(self._histories.number((History(), Budgets())))

    # --- scripts ----------------------------------------------------------------------------------

    def do(self, node: int, action: Action) -> None:
        """Perform an action on a node, and sync its writes."""
        state = self._state
        step = self._step(state[node - 1], self._actions.number(action), Mode.PLAIN)
        state[node - 1], state[-1] = step.host, self._recorded(state[-1], step.facts, ())
        for position, added in step.sent:
            state[position] = self._merged(state[position], added)

    def deliver(self, *nodes: int, unless: Callable[[Message], bool] | None = None) -> None:
        """Deliver the messages among some nodes once each, and leave them in the network."""
        done: set[int] = set()
        while True:
            inboxes = [self._inboxes.values[self._state[self._size + node - 1]] for node in nodes]
            pending = sorted(frozenset().union(*inboxes) - done)
            if not pending:
                return
            done.add(pending[0])
            message = self._message(pending[0])
            if message.sender in nodes and not (unless is not None and unless(message)):
                self.do(message.receiver, self._actions.values[pending[0]])

    def drop_messages(self) -> None:
        """Empty the network."""
        self._state[self._size : -1] = [self._inboxes.number(frozenset())] * self._size

    # --- the search -------------------------------------------------------------------------------

    def search(self, bounds: Bounds) -> int:
        """Check every state within the bounds, and return their number.

        A violation is raised with a shortest sequence of actions that leads to it.
        """
        self._bounds = bounds
        history, _ = self._histories.values[self._state[-1]]
        start = (*self._state[:-1], self._histories.number((history, bounds.budgets)))
        parents: dict[State, State] = {start: start}
        queue, size, summary_of = [start], self._size, self._summary_of
        for state in queue:
            assert len(queue) <= STATES_MAX, "the scenario is too large to exhaust"
            try:
                self._checked(state[-1], *[summary_of[host] for host in state[:size]])
                for successor, _ in self._successors(state):
                    if successor not in parents:
                        parents[successor] = state
                        queue.append(successor)
            except Exception as error:
                error.add_note("\n".join(["after:", *self._trace(parents, state)]))
                raise
        return len(queue)

    def _successors(self, state: State) -> Iterator[tuple[State, Label]]:
        size, merged = self._size, self._merged
        for place in range(size):
            for move, label in self._moves(state[place], state[size + place], state[-1]):
                successor = list(state)
                successor[place], successor[size + place], successor[-1], sent = move
                for position, added in sent:
                    successor[position] = merged(successor[position], added)
                yield tuple(successor), label

    def _trace(self, parents: dict[State, State], state: State) -> list[str]:
        labels = []
        while (parent := parents[state]) != state:
            labels.append(self._describe(dict(self._successors(parent))[state]))
            state = parent
        return labels[::-1]

    def _find_moves(self, host: int, inbox: int, history: int) -> list[tuple[Move, Label]]:
        """Return each distinct move of a host that stays within the bounds."""
        moves: dict[Move, Label] = {}
        for action, mode, spent in self._choices(host, inbox, history):
            step = self._step(host, action, mode)
            recorded = self._recorded(history, step.facts, spent)
            core = self._hosts[step.host].node._core
            rounds = 0 if core.leadership is None else core.leadership.heartbeat_round
            if core.term <= self._bounds.term and rounds <= self._bounds.heartbeat_round:
                move = Move(step.host, self._pruned(step.host, inbox), recorded, step.sent)
                moves.setdefault(move, Label(host, action, mode))
        return list(moves.items())

    def _choices(
        self, host: int, inbox: int, history: int
    ) -> Iterator[tuple[int, Mode, tuple[str, ...]]]:
        """Yield the actions that have an effect, each with a mode and the budgets that it uses."""
        budgets = self._histories.values[history][1]
        choices: list[tuple[int, tuple[str, ...]]]
        choices = [(action, ()) for action in self._inboxes.values[inbox]]
        for action, spent in choices + self._own_actions(host, history):
            if self._is_ignored(host, action):
                continue
            yield action, Mode.PLAIN, spent
            if self._actions.values[action].kind in (Kind.CRASH, Kind.LOSE_LOG, Kind.DRAIN):
                continue
            plain = self._step(host, action, Mode.PLAIN)
            if budgets.stalls and plain.has_written and not self._hosts[host].writes:
                yield action, Mode.STALL, (*spent, "stalls")
            if budgets.batches and plain.host != host:
                yield action, Mode.BATCH, (*spent, "batches")

    def _find_own_actions(self, number: int, history: int) -> list[tuple[int, tuple[str, ...]]]:
        """Return the actions other than deliveries that the remaining budgets allow."""
        host, (past, budgets) = self._hosts[number], self._histories.values[history]
        node = host.node
        # Only reads use random numbers, so other scenarios need not distinguish restarts.
        draws = int(self._bounds.budgets.reads > 0)
        actions = [*host.actions(), ("crashes", Action(Kind.CRASH, number=draws))]
        if host.may_lose_log:
            actions.append(("log_losses", Action(Kind.LOSE_LOG, number=draws)))
        if node.role is Role.LEADER:
            actions.append(("proposals", Action(Kind.PROPOSE, number=budgets.proposals)))
        if node.leader:
            context = (ORIGIN_INDEX + len(past.applied)) * READS_PER_INDEX + budgets.reads
            actions.append(("reads", Action(Kind.EVENT, events.ReadIndex(context))))
        if node.may_change_membership:
            actions += [
                ("changes", Action(Kind.EVENT, events.ProposeMembership(1, each)))
                for each in self._bounds.configurations
                if each != node.configuration
            ]
        return [
            (self._actions.number(action), (budget,) if budget else ())
            for budget, action in actions
            if not budget or getattr(budgets, budget)
        ]

    # --- numbered values --------------------------------------------------------------------------

    def _number_host(self, host: Host) -> int:
        number = self._fingerprints.number(host.fingerprint())
        if number == len(self._hosts):
            self._hosts.append(host)
            self._pickles.append(pickle.dumps(host))
            self._summary_of.append(self._summaries.number(host.summary()))
        return number

    def _run_step(self, number: int, action: int, mode: Mode) -> Step:
        host: Host = pickle.loads(self._pickles[number])
        try:
            output = host.act(self._actions.values[action], mode)
        except Exception as error:
            error.add_note(f"at: {self._describe(Label(number, action, mode))}")
            raise
        inboxes: dict[NodeId, set[int]] = {}
        for message in output.sent:
            delivery = self._actions.number(Action(Kind.EVENT, events.Receive(message)))
            inboxes.setdefault(message.receiver, set()).add(delivery)
        sent = [
            (self._size + receiver - 1, self._inboxes.number(frozenset(added)))
            for receiver, added in sorted(inboxes.items())
        ]
        return Step(self._number_host(host), tuple(sent), tuple(output.facts), output.has_written)

    def _is_ignored(self, host: int, action: int) -> bool:
        step = self._step(host, action, Mode.PLAIN)
        return step.host == host and not step.sent and not step.facts

    def _message(self, action: int) -> Message:
        event = self._actions.values[action].event
        assert isinstance(event, events.Receive)
        return event.message

    def _merge(self, inbox: int, added: int) -> int:
        return self._inboxes.number(self._inboxes.values[inbox] | self._inboxes.values[added])

    def _prune(self, host: int, inbox: int) -> int:
        """Drop the messages from before a host's durable term that it ignores."""
        term = self._hosts[host].disk.hard_state.term
        kept = [
            action
            for action in self._inboxes.values[inbox]
            if self._message(action).term >= term or not self._is_ignored(host, action)
        ]
        return self._inboxes.number(frozenset(kept))

    def _record(self, number: int, facts: tuple[Fact, ...], spent: tuple[str, ...]) -> int:
        history, budgets = self._histories.values[number]
        left = budgets._replace(**{name: getattr(budgets, name) - 1 for name in spent})
        return self._histories.number((extend(history, facts), left))

    def _check(self, history: int, *summaries: int) -> None:
        nodes = [self._summaries.values[each] for each in summaries]
        check_state(self._histories.values[history][0], nodes)

    def _describe(self, label: Label) -> str:
        node = self._hosts[label.host].node._core.node_id
        return f"node {node}, {label.mode.name}: {self._actions.values[label.action]}"
