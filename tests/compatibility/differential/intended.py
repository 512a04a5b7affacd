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
        r"^GET /v1/config\?(prefix=layers/yaml/|.*&prefix=layers/yaml/).*&format=(json|yaml)$",
        "The number 1.10 keeps its digits.",
    ),
    Intended(
        r"^kvstore (render - --format yaml --prefix|explain) layers/yaml/",
        "The number 1.10 keeps its digits.",
        added=r"(?<=1\.1)0",
    ),
    Intended(r"^POST /v1/(undo|promote)/", "The routes are new."),
    Intended(r"^DELETE /v1/readers/", "The route is new."),
    Intended(
        r"^kvstore readers ",
        "Instances are in the list of readers, instead of in a second one.",
        added=r"\nno instance reports\n",
    ),
    Intended(r"^(GET|HEAD) /v1/(whoami|access/)", "The routes are new."),
    Intended(
        r"^(GET|HEAD) /v1/config\?(?!.*(wait|digest)=).*revision=2",
        "Unless it is a position, 'revision' reads the past, where it had no effect but a warning.",
    ),
    Intended(
        r"^kvstore export \S+ -( |$)",
        "A comment ends the export, so that applying it cannot undo later changes.",
        added=r"# stamp export-.*\n",
    ),
]
