"""Removal of secret values from free text, such as the reason for a rejection."""

import re
from collections.abc import Iterable
from typing import Final
lazy import json

from kvstore.types.policy import MASK

REASON_LENGTH_MAX: Final = 1024
FRAGMENT_LENGTH: Final = 6
"""The shortest run of a secret that is masked wherever it occurs."""
SECRET_BYTES_MAX: Final = 64 * 1024
"""Searching more would stall a member, so all quoted text is masked instead."""

_WORD: Final = re.compile(r"[^\W_]+")
_SECONDS: Final = r"[0-9.]{1,12}s"
_CANDIDATES: Final = r"still runs the candidates of rollout [0-9a-f,]+: "
_OWN_TEXT: Final = re.compile(
    rf"\A({_CANDIDATES})?("
    r"the (check|reload|verify|--ready) command"
    r"|\S+(?= exited with code [0-9]| was not ready within [0-9])"
    r"|\S+ was killed during [0-9] starts with these values, as by a probe or a memory limit"
    r"|cannot update /[^:\n]+: (No space left on device|Permission denied|Read-only file system)"
    r")"
    rf"|\A{_CANDIDATES}"
    r"| ?\bexited with code [0-9]{1,3}\b( before it was ready| soon after it was ready"
    rf"| within {_SECONDS} of (the change|starting))?"
    rf"| (was not ready|did not finish) within {_SECONDS} \(--(ready|exec)-timeout\)"
    r"|\bthe --ready command\b"
)
"""The phrases in which ``run`` and ``render`` describe a failure, before they quote any output.

A secret file shares words and numbers with them. Masking those would garble the reason, and would
reveal that the secret has them. A member masks reports again, and has only their text.
"""
_OUTCOME: Final = re.compile(
    rf"(?:{_CANDIDATES})?(?:(the (?:check|reload|verify|--ready) command|a process)|(?:the )?\S+) ("
    r"exited with (?:code|status) -?[0-9]{1,3}\b(?: before it was ready| soon after it was ready"
    rf"| within {_SECONDS} of (?:the change|starting))?"
    rf"|(?:was not ready|did not finish) within {_SECONDS}(?: \(--(?:ready|exec)-timeout\))?"
    r"|was killed (?:by signal [0-9]{1,2}\b|during [0-9] starts with these values)"
    r")"
)
"""The start of a failure's description that has only an exit code, a signal or a timeout."""
_MARKED: Final = re.compile(rb"\x01+")


def redact(text: str, secrets: Iterable[bytes]) -> str:
    """Mask the secrets in a string, and truncate it to ``REASON_LENGTH_MAX``.

    Error messages quote values truncated, escaped, or one JSON field at a time. So this masks every
    long fragment of a secret, and each of its short words.
    """
    values = [value for value in secrets if value.strip()]
    # Keep enough to recognize a secret that begins just before the limit.
    text = text[: REASON_LENGTH_MAX + FRAGMENT_LENGTH]
    marks = bytearray(len(text))
    if sum(map(len, values)) > SECRET_BYTES_MAX:
        marks[:] = b"\1" * len(text)
    elif values:
        _mark(text, values, marks)
    for phrase in _OWN_TEXT.finditer(text) if values else ():
        marks[phrase.start() : phrase.end()] = bytes(len(phrase[0]))
    parts, position = [], 0
    for run in _MARKED.finditer(marks, 0, REASON_LENGTH_MAX):
        parts += [text[position : run.start()], MASK.decode()]
        position = run.end()
    return "".join([*parts, text[position:REASON_LENGTH_MAX]])[:REASON_LENGTH_MAX]


def without_details(failure: str, note: str) -> str:
    """Keep a failure's exit code, signal or timeout, and put a note in place of any other text."""
    match = _OUTCOME.match(failure)
    if match is None:
        return failure and note
    outcome = f"{match[1] or 'the program'} {match[2]}"
    return outcome if match.end() == len(failure) else f"{outcome} {note}"


def _mark(text: str, values: list[bytes], marks: bytearray) -> None:
    forms = dict.fromkeys(*_forms(value) for value in values)
    everything = "\0".join(forms)
    for start in range(len(text) - FRAGMENT_LENGTH + 1):
        if text[start : start + FRAGMENT_LENGTH] in everything:
            marks[start : start + FRAGMENT_LENGTH] = b"\1" * FRAGMENT_LENGTH
    words = set(_WORD.findall(everything))
    spans = [word.span() for word in _WORD.finditer(text) if word[0] in words]
    for form in forms:
        if len(form) < FRAGMENT_LENGTH:
            # A short value is masked only where it stands alone, or "1" would mask every number.
            alone = rf"(?<![^\W_]){re.escape(form)}(?![^\W_])"
            spans += [match.span() for match in re.finditer(alone, text)] if form in text else []
    for start, end in spans:
        marks[start:end] = b"\1" * (end - start)


def _forms(value: bytes) -> list[str]:
    """Return the ways in which a message may spell a value."""
    text = value.strip().decode(errors="replace")
    forms = [text, repr(text)[1:-1], json.dumps(text)[1:-1], repr(value.strip())[2:-1]]
    if "\\" in text:
        # The value may be JSON, whose strings the application has unescaped.
        try:
            forms.append(str(json.loads(text)))
        except ValueError, RecursionError:
            return forms
    return forms
