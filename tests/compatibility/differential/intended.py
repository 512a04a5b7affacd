"""The releases to compare with, and each intended difference from them."""

from typing import Final, NamedTuple


class Intended(NamedTuple):
    """An intended difference.

    Attributes:
        case: A regular expression that finds the requests or command lines.
        reason: Why the difference is not a break.
        added: A regular expression. If given, outputs may differ only in the text that it matches.
    """

    case: str
    reason: str
    added: str = ""


CORRECTED_STEPS: Final = {
    "9f9a255b": {
        # The address was missing until the next heartbeat of another worker.
        "workers: the newest exits": "serving",
        # Deregistering did not end a drain.
        "deregistration: while drained": "serving",
        "deregistration: restart": "serving",
        # An undone drain returned if `service leave` followed before the next heartbeat.
        "drains: restart after leave": "serving",
        # The program was stopped without a drain.
        "late_reload: until the restart": "serving, drained",
    },
}
"""The steps of ``test_lifecycles.py`` that a release got wrong, and their correct results."""

INTENDED: Final[dict[str, list[Intended]]] = {
    "3d5b0532": [
        Intended(
            r"^GET /v1/kv/.*\?prefix&.*history.* application/x-ndjson",
            "It returned the current keys as if they were the history, and now gets 400.",
        ),
        Intended(r"/v1/service-summaries", "The route is new."),
        Intended(
            r"layers/(yaml|json)/.*layers/items/|layers/items/.*layers/(yaml|json)/",
            "Overriding one item of a list dropped the others, and a list did not replace items.",
        ),
        Intended(
            r"layers/(dotted|whole)/&prefix=layers/(dotted|whole)/&format=(json|yaml)",
            "Dotted names were merged into an object of keys, but not into one of a whole file.",
        ),
        Intended(
            r"^kvstore history (?!(--prefix )?app/db$)",
            "Every write has an author, which appears where that of a write with a message did.",
            added=r"(  |\n)user: root",
        ),
        Intended(r"^kvstore export shop/ -$", "It created a folder named '-' instead of printing."),
    ],
    "aaf8a96c": [
        Intended(
            r"^kvstore history (--prefix )?app/db$",
            "An author alone selected diffs in a pipe, which broke the scripts of 0.7.0.",
        ),
    ],
    "461ea0cd": [],
    "9f9a255b": [],
}
