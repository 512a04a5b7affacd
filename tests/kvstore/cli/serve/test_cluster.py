"""``kvstore cluster``: node layout, output and failure handling."""

import os
import shlex
import signal
import socket
import sys
from pathlib import Path
from typing import Any

import pytest

from kvstore.cli.main import main
from kvstore.cli.serve import cluster as cluster_module
from kvstore.cli.serve import cluster_nodes, cluster_view, processes
from kvstore.cli.serve.cluster import StopSignals
from kvstore.cli.serve.cluster_nodes import LocalNode, NodeState, plan, serve_arguments
from kvstore.errors import ConfigError
from kvstore.member.config.sources import load


def nodes() -> list[LocalNode]:
    return plan(Path("data"), (2379, 22379, 32379), (2380, 22380, 32380))


def test_node_command_lines_form_a_consistent_configuration():
    configs = []
    for node in nodes():
        flags = dict(
            argument.removeprefix("--").split("=", 1)
            for argument in serve_arguments(node, nodes())[4:]
        )
        configs.append(load(flags, {}, lambda path: b"").config)
    assert [config.name for config in configs] == ["node1", "node2", "node3"]
    assert [config.data_dir for config in configs] == [
        str(Path.cwd() / "data" / node.name) for node in nodes()
    ]
    assert configs[0].initial_cluster == configs[1].initial_cluster == configs[2].initial_cluster
    assert configs[1].listen_client_urls == ("http://127.0.0.1:22379",)


def test_each_node_needs_one_port_of_each_kind():
    with pytest.raises(ConfigError, match="must be the same length"):
        plan(Path(), (1, 2, 3), (4, 5))
    with pytest.raises(ConfigError, match="duplicate port"):
        plan(Path(), (1, 2, 3), (4, 5, 3))


def test_port_in_use_is_reported_before_starting(monkeypatch, capsys):
    monkeypatch.setattr(cluster_nodes, "port_is_free", lambda host, port: port != 22380)
    assert main(["cluster"]) == 1
    err = capsys.readouterr().err
    assert "port 22380 on 127.0.0.1 is in use" in err
    assert "--peer-ports" in err


@pytest.mark.parametrize("text", ["x", "0,1,2", "1,,2", "70000"])
def test_invalid_ports_are_a_usage_error(text, capsys):
    assert main(["cluster", f"--client-ports={text}"]) == 2
    assert "ports" in capsys.readouterr().err


class FakeChild:
    def __init__(self, name, ending=None, log_path=Path("x.log")):
        self.name = name
        self.pid = 7
        self.ending = ending
        self.log_path = log_path

    def is_alive(self):
        return self.ending is None

    def describe_exit(self):
        return self.ending or "is running"

    def log_tail(self):
        return f"last words of {self.name}"


class FakeStop(StopSignals):
    """Signals a stop after a number of rounds, without installing a handler."""

    def __init__(self, rounds):
        self.rounds = rounds

    def wait(self, seconds):
        self.rounds -= 1
        return self.rounds < 0


LEADER = NodeState(leads=True, has_leader=True, term=2)
FOLLOWER = NodeState(has_leader=True, term=2)
LOST = NodeState(term=2)
DOWN = NodeState(error="refused")


def supervise(monkeypatch, children, rounds):
    """Run the supervision loop over a list of rounds, with plain output."""
    states = [state for each in rounds for state in each]
    monkeypatch.setattr(cluster_module, "ask", lambda node: states.pop(0))
    view = cluster_view.PlainView()
    return cluster_module._supervise(nodes(), children, view, FakeStop(len(rounds)))


def test_readiness_and_leader_changes_are_printed_once(monkeypatch, capsys):
    children = [FakeChild(node.name) for node in nodes()]
    second = NodeState(leads=True, has_leader=True, term=3)
    rounds = [
        [DOWN, DOWN, DOWN],
        [LOST, LOST, DOWN],
        [LEADER, FOLLOWER, FOLLOWER],
        [LEADER, FOLLOWER, FOLLOWER],
        [NodeState(has_leader=True, term=3), second, FOLLOWER],
    ]
    assert supervise(monkeypatch, children, rounds) == ""
    out = capsys.readouterr().out
    assert out.count("ready; try:") == 1
    assert out.count("node1 http://127.0.0.1:2379 pid 7: leader, term 2") == 1
    assert out.count("node2 http://127.0.0.1:22379 pid 7: leader, term 3") == 1
    assert out.index("node1") < out.index("ready") < out.index("leader, term 3")
    for line in cluster_view.first_steps(nodes()):
        assert line in out


def test_node_that_fails_to_start_aborts_with_its_log(monkeypatch):
    children = [
        FakeChild("node1"),
        FakeChild("node2", "exited with code 1"),
        FakeChild("node3"),
    ]
    failure = supervise(monkeypatch, children, [[LOST, DOWN, LOST]])
    assert failure.startswith("node2 exited with code 1")
    assert "last words of node2" in failure


def test_later_exit_is_reported_and_the_other_nodes_keep_running(monkeypatch, capsys):
    children: Any = [FakeChild(node.name) for node in nodes()]

    def ask_and_kill(node):
        state = states.pop(0)
        if len(states) == 12:
            children[0].ending = "was killed by SIGKILL"
        if len(states) == 6:
            children[1].ending = "exited with code 3"
        return state

    fine, two_down = [LEADER, FOLLOWER, FOLLOWER], [DOWN, DOWN, LOST]
    states = [*fine, *fine, *[DOWN, LEADER, FOLLOWER] * 2, *two_down, *two_down]
    monkeypatch.setattr(cluster_module, "ask", ask_and_kill)
    view = cluster_view.PlainView()
    failure = cluster_module._supervise(nodes(), children, view, FakeStop(6), ["--log-level=debug"])
    assert failure == ""
    out = capsys.readouterr().out
    assert out.count("node1 was killed by SIGKILL; the others keep running. Its log is x.log.") == 1
    assert out.count("node2 exited with code 3; 1 of 3 nodes are not a majority") == 1
    again = out.split("To restart it: ")[1].splitlines()[0]
    # The user may run it in another directory, and without an activated environment.
    python = shlex.join([sys.executable])
    assert again.startswith(f"{python} -m kvstore.cli serve --name=node1 ")
    assert f"--data-dir={Path.cwd() / 'data' / 'node1'}" in shlex.split(again)
    assert again.endswith(" --log-level=debug")


def test_command_fails_when_the_last_node_exits(monkeypatch, capsys):
    children: Any = [FakeChild(node.name) for node in nodes()]

    def ask_and_kill(node):
        state = states.pop(0)
        if len(states) == 3:
            for child in children:
                child.ending = "was killed by SIGKILL"
        return state

    states = [LEADER, FOLLOWER, FOLLOWER, DOWN, DOWN, DOWN]
    monkeypatch.setattr(cluster_module, "ask", ask_and_kill)
    failure = cluster_module._supervise(nodes(), children, cluster_view.PlainView(), FakeStop(9))
    assert failure.startswith("all nodes have exited. node3 was killed by SIGKILL")
    assert capsys.readouterr().out.count("To restart it: ") == 3


def test_manually_restarted_node_counts_as_running(monkeypatch):
    children = [FakeChild("node1", "x"), FakeChild("node2", "x"), FakeChild("node3")]
    rounds = [[LEADER, FOLLOWER, FOLLOWER]] * 3
    assert supervise(monkeypatch, children, rounds) == ""


def test_election_timeout_error_names_the_logs(monkeypatch):
    now = iter(range(0, 1000, 40))
    monkeypatch.setattr("kvstore.cli.serve.cluster.time.monotonic", lambda: float(next(now)))
    children = [FakeChild(node.name) for node in nodes()]
    failure = supervise(monkeypatch, children, [[LOST] * 3] * 5)
    assert "no leader after 60 s" in failure
    assert "data/node1.log" in failure


def test_table_shows_every_node():
    view = cluster_view.LiveView()
    children: Any = [FakeChild(node.name) for node in nodes()]
    view.show(list(zip(nodes(), children, [LEADER, FOLLOWER, DOWN], strict=True)))
    table: Any = view._live.renderable
    assert table.row_count == 3
    roles = list(next(column for column in table.columns if column.header == "role").cells)
    assert roles == ["leader", "follower", "down"]


def test_signal_ends_the_wait_and_handlers_are_restored():
    before = signal.getsignal(signal.SIGTERM)
    with StopSignals() as stop:
        os.kill(os.getpid(), signal.SIGTERM)
        assert stop.wait(60)
        assert stop.wait(60)
    assert signal.getsignal(signal.SIGTERM) is before


def test_bound_port_is_not_free():
    with socket.socket() as listener:
        # Port 0 lets the system choose a free one.
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        assert not processes.port_is_free("127.0.0.1", listener.getsockname()[1])


def test_children_are_stopped_by_pid_and_report_their_exit(tmp_path):
    sleeper = [sys.executable, "-c", "print('up', flush=True); import signal; signal.pause()"]
    child = processes.NodeProcess("a", sleeper, tmp_path / "logs" / "a.log")
    assert child.is_alive()
    assert processes.stop_all([child]) == []
    assert child.describe_exit() == "was killed by SIGTERM"
    ended = processes.NodeProcess(
        "b", [sys.executable, "-c", "raise SystemExit('gone')"], tmp_path / "b"
    )
    ended.process.wait()
    assert ended.describe_exit() == "exited with code 1"
    assert ended.log_tail() == "gone"
    assert processes.stop_all([ended]) == []


def test_child_that_ignores_sigterm_is_killed(tmp_path):
    up = tmp_path / "up"
    os.mkfifo(up)
    script = (
        "import pathlib, signal, sys; signal.signal(signal.SIGTERM, signal.SIG_IGN); "
        "pathlib.Path(sys.argv[1]).write_text('up'); signal.pause()"
    )
    child = processes.NodeProcess("a", [sys.executable, "-c", script, str(up)], tmp_path / "a.log")
    assert up.read_text() == "up"
    assert processes.stop_all([child], seconds=0.05) == [child]
    assert child.describe_exit() == "was killed by SIGKILL"
