"""Each intended difference from the previous release."""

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


CORRECTED_STEPS: Final[dict[str, str]] = {}
"""The steps of ``test_lifecycles.py`` that the release got wrong, and their correct results."""

INTENDED: Final[list[Intended]] = [
    Intended(
        r"^GET /v1/config\?prefix=layers/(yaml|json|whole|plain)/&prefix=layers/bare/"
        r"&format=(json|yaml)$",
        "A bare 'db:' hides no section. The changelog lists this break.",
    ),
    Intended(
        r"^kvstore export \S+ -( |$)",
        "The stamp has a second comment line, which lists the keys.",
        added=r"# stamp keys .*\n",
    ),
    Intended(r"^PUT /v1/service-definitions/", "The route is new."),
    Intended(
        r"^kvstore team add ",
        "A team also owns its definitions, and has more quotas and limits.",
        added=r"\| (service-definitions|gateway)/.*\n|Limits: .*\n",
    ),
]
