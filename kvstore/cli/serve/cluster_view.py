"""The output of ``kvstore cluster``: a live table on a terminal, and plain lines elsewhere."""

from collections.abc import Sequence
from typing import Self

lazy from rich.live import Live
lazy from rich.table import Table

from kvstore.cli.serve.cluster_nodes import LocalNode, NodeState
from kvstore.cli.serve.processes import NodeProcess

type Rows = Sequence[tuple[LocalNode, NodeProcess, NodeState]]
"""Each node with its process and its current status."""


def first_steps(nodes: Sequence[LocalNode]) -> list[str]:
    """Return the lines that announce a ready cluster: commands to paste, and the console's URL."""
    first, last = nodes[0].client_url, nodes[-1].client_url
    return [
        "ready; try:",
        f"  curl -X PUT {first}/v1/kv/demo/greeting -d hello",
        f"  curl {last}/v1/kv/demo/greeting",
        f"or open the console at {first}/ui/",
    ]


def _pid(child: NodeProcess) -> str:
    """Return the process ID, which is unknown for a manually restarted node."""
    return str(child.pid) if child.is_alive() else "?"


def _role(state: NodeState) -> str:
    if state.error:
        return "down"
    if state.leads:
        return "leader"
    return "follower" if state.has_leader else "no leader"


class PlainView:
    """Prints one line per change, for logs and pipes."""

    def __init__(self) -> None:
        self._last: dict[str, str] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        pass

    def show(self, rows: Rows) -> None:
        """Print the nodes whose role has changed."""
        for node, child, state in rows:
            role = _role(state)
            if role != self._last.get(node.name, "down"):
                term = f", term {state.term}" if not state.error else ""
                print(f"{node.name} {node.client_url} pid {_pid(child)}: {role}{term}", flush=True)
            self._last[node.name] = role

    def ready(self, nodes: Sequence[LocalNode]) -> None:
        """Print the example commands."""
        print(*first_steps(nodes), sep="\n")
        print("Ctrl-C stops all nodes.", flush=True)

    def note(self, text: str) -> None:
        """Print a message."""
        print(text, flush=True)


class LiveView:
    """A table that is redrawn in place."""

    def __init__(self) -> None:
        self._live = Live(auto_refresh=False, transient=True)
        self._ready = False

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._live.stop()

    def show(self, rows: Rows) -> None:
        """Draw the table."""
        caption = "Ctrl-C stops all nodes" if self._ready else "starting…"
        table = Table(title="kvstore cluster", caption=caption, title_justify="left")
        for heading in ("node", "clients", "role", "term", "revision", "size", "pid"):
            table.add_column(heading, no_wrap=True)
        styles = {"leader": "bold green", "follower": "", "no leader": "yellow", "down": "red"}
        for node, child, state in rows:
            role = _role(state)
            numbers = [str(state.term), str(state.revision), f"{state.size_bytes / 1e6:.1f} MB"]
            if state.error:
                numbers = ["", "", ""]
            address = node.client_url.removeprefix("http://")
            table.add_row(node.name, address, role, *numbers, _pid(child), style=styles[role])
        self._live.update(table, refresh=True)

    def ready(self, nodes: Sequence[LocalNode]) -> None:
        """Print the example commands above the table."""
        self._ready = True
        self.note("\n".join(first_steps(nodes)))

    def note(self, text: str) -> None:
        """Print a message above the table."""
        self._live.console.print(text, soft_wrap=True, markup=False, highlight=False)
