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


CORRECTED_STEPS: Final[dict[str, dict[str, str]]] = {"eea3f83f": {}}
"""The steps of ``test_lifecycles.py`` that a release got wrong, and their correct results."""

_NO_GATEWAYS: Final = Intended(
    r"^kvstore gateway status$",
    "The message ruled out a gateway that is running but cannot reach the store.",
    added=r"(?<=no gateways are running, or none )(has permission to|can reach the store and)",
)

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
        _NO_GATEWAYS,
    ],
    "aaf8a96c": [
        Intended(
            r"^kvstore history (--prefix )?app/db$",
            "An author alone selected diffs in a pipe, which broke the scripts of 0.7.0.",
        ),
        _NO_GATEWAYS,
    ],
    "461ea0cd": [_NO_GATEWAYS],
    "9f9a255b": [_NO_GATEWAYS],
    "33da7cf8": [_NO_GATEWAYS],
    "eea3f83f": [],
}
