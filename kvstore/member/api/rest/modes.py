"""The modes of a route: which query parameters may be combined.

A route's table lists its modes from the most specific to the most general. A request gets the first
mode whose selectors it sets, and any parameter that this mode does not accept is an error::

    Mode("watch", "prefix revision", "stream the changes", streams=True)
    Mode("prefix", "limit revision|time", "list the keys")
    Mode("", "revision|time", "read the value")

Here, ``?limit=5`` requires ``prefix``, and cannot be combined with ``watch``.

A combination that a release has accepted must keep working. The mode then ``ignores`` the
parameter, and the response names it in a warning.
"""

from collections.abc import Sequence

from kvstore.errors import Code, KvError


class Mode:
    """One row of a route's table.

    Args:
        selectors: The parameters that together select the mode, separated by spaces.
        options: The other parameters that it accepts. ``a|b`` accepts either, but not both.
        summary: The request's effect, starting with a verb. OpenAPI and errors show it.
        streams: Whether the response is ``Streaming``, which a HEAD request cannot get.
        ignores: The parameters that have no effect, and get a warning instead of an error.
    """

    def __init__(
        self,
        selectors: str,
        options: str,
        summary: str,
        *,
        streams: bool = False,
        ignores: str = "",
    ) -> None:
        self.selectors = selectors.split()
        self.options = [each.split("|") for each in options.split()]
        self.summary = summary
        self.streams = streams
        self.ignores = ignores.split()
        self.names = frozenset(self.selectors).union(*self.options)

    def describe_options(self) -> str:
        """Return the options as text, such as "limit, revision or time"."""
        return ", ".join(" or ".join(group) for group in self.options) or "none"


def select_mode(modes: Sequence[Mode], names: Sequence[str]) -> Mode:
    """Return the mode of a request that sets these parameters. The last mode has no selectors.

    Raises:
        KvError: The mode does not accept one of the parameters.
    """
    mode = next(each for each in modes if all(name in names for name in each.selectors))
    for name in names:
        if name not in mode.names and name not in mode.ignores:
            raise _misplaced(name, _reason(name, mode, modes, names), mode)
    for group in mode.options:
        given = [name for name in group if name in names]
        if len(given) > 1:
            raise _misplaced(given[0], f"cannot be combined with {given[1]!r}", mode)
    return mode


def ignored_warnings(mode: Mode, modes: Sequence[Mode], names: Sequence[str]) -> list[str]:
    """Return a warning for each of a request's parameters that its mode ignores."""
    return [
        f"parameter {name!r} had no effect: it {_reason(name, mode, modes, names)}. "
        f"This request asks to {mode.summary}."
        for name in names
        if name in mode.ignores
    ]


def _reason(name: str, selected: Mode, modes: Sequence[Mode], names: Sequence[str]) -> str:
    """Explain why the selected mode does not use a parameter."""
    accepting = [each for each in reversed(modes) if name in each.names]
    reachable = [each for each in accepting if each.names.issuperset(selected.selectors)]
    if not reachable and len(accepting) == 1 and name not in accepting[0].selectors:
        reachable = accepting
    missing = [[it for it in each.selectors if it not in names] for each in reachable]
    if fewest := min(map(len, missing), default=0):
        choices = (" with ".join(map(repr, each)) for each in missing if len(each) == fewest)
        return "requires " + " or ".join(dict.fromkeys(choices))
    conflicts = [it for it in selected.selectors if not any(it in each.names for each in accepting)]
    return "cannot be combined with " + " and ".join(map(repr, conflicts or selected.selectors))


def _misplaced(name: str, reason: str, mode: Mode) -> KvError:
    problem = f"{name!r} {reason}"
    hint = f"{problem}. This request would {mode.summary}. Its options: {mode.describe_options()}."
    return KvError(Code.INVALID_ARGUMENT, f"parameter {problem}", hint=hint)
