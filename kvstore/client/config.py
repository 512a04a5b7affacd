"""The client configuration file, and the precedence of the sources of client settings.

Each source is a dictionary of strings whose keys are the command line's flag names.
"""

import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final
lazy import difflib

from kvstore.file_advice import why_unreadable
lazy from kvstore.util import yaml_reader
lazy from kvstore.util.durations import nanoseconds
lazy from kvstore.util.text_encoding import decode_text

CONFIG_VARIABLE: Final = "KVSTORE_CONFIG"
BACKUP_KEY_FILE: Final = "backup.key"
BACKUP_PUBLIC_KEY_FILE: Final = "backup.pub"
"""Commands look for these two files beside the configuration file."""
FILE_BYTES_MAX: Final = 1024 * 1024
DURATION_SECONDS_MAX: Final = 100 * 365 * 86_400.0
"""Longer durations, such as ``inf``, mean forever. Sockets and locks reject much larger values."""

IDENTITIES: Final = ("token", "token-file", "user")
"""Alternative credentials, in order of precedence within one source."""
PATHS: Final = ("token-file", "cacert", "cert", "key")
SWITCHES: Final = ("insecure-skip-tls-verify", "insecure-transport")
ORDERS: Final = ("random", "listed")
NAMES: Final = (
    "endpoints",
    "endpoint-order",
    "timeout",
    "user",
    "password",
    "token",
    *PATHS,
    *SWITCHES,
)

_VARIABLES: Final = {
    "KVSTORE_AUTH_JWT_TOKEN": "token",
    **{"KVSTORE_" + name.upper().replace("-", "_"): name for name in NAMES},
    "KVSTORE_COMMAND_TIMEOUT": "timeout",
}
"""Of two variables for one setting, the later takes precedence."""
_BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "1", "yes", "y", "on"), True),
    **dict.fromkeys(("false", "f", "0", "no", "n", "off"), False),
}


def from_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the settings in ``KVSTORE_*`` variables. An empty variable is unset."""
    settings = {name: environ[each] for each, name in _VARIABLES.items() if environ.get(each)}
    if "endpoints" in settings:
        # The command line also splits this variable at white space.
        settings["endpoints"] = ",".join(settings["endpoints"].split())
    return settings


def from_file(path: str | os.PathLike[str]) -> dict[str, str]:
    """Read a configuration file. Paths in it are relative to its directory.

    Raises:
        ValueError: The file is unreadable or invalid.
    """
    try:
        settings = _parse(Path(path))
    except (OSError, ValueError) as error:
        reason = why_unreadable(error) if isinstance(error, OSError) else error
        raise ValueError(f"cannot read the client configuration {path}: {reason}") from None
    directory = Path(path).absolute().parent
    paths = {name: os.path.expanduser(settings[name]) for name in PATHS if name in settings}
    return settings | {name: str(directory / each) for name, each in paths.items()}


def _parse(path: Path) -> dict[str, str]:
    text = _read_text(path)
    try:
        document = yaml_reader.only_document(yaml_reader.read_yaml(text))
    except yaml_reader.YamlError as error:
        # The rest of the message may quote part of a password.
        advice = error.advice and f": {error.advice}"
        raise ValueError(f"invalid YAML on line {error.line}{advice}") from None
    if document is None or document.is_null:
        if path == Path(os.devnull):
            return {}
        # Otherwise a failed copy would send requests to localhost, without credentials.
        raise ValueError(
            "the file has no settings; add one, such as 'endpoints: https://host:2379'"
        )

    def malformed(line: int) -> ValueError:
        hint = yaml_reader.space_hint(text, line) or "put a space after the colon"
        return ValueError(f"expected 'setting: value' on line {line}; {hint}")

    if isinstance(document, yaml_reader.Scalar):
        raise malformed(document.line)
    if not isinstance(document, yaml_reader.Mapping):
        raise ValueError("expected 'setting: value' lines")  # noqa: TRY004 - invalid input
    written = {}
    for key, node in document.entries:
        name, line = key.text, key.line
        # Without a space after the colon, the name includes the value, which may be a password.
        if not re.fullmatch(r"[\w-]+", name):
            raise malformed(line)
        if name not in NAMES:
            raise ValueError(f'unknown setting "{name}" on line {line}; {_suggestion(name)}')
        if name in written:
            raise ValueError(f"{name} is set again on line {line}; remove one of them")
        nodes = [node]
        if name == "endpoints" and isinstance(node, yaml_reader.Sequence):
            nodes = node.items
        parts = [part for part in nodes if isinstance(part, yaml_reader.Scalar)]
        if len(parts) < len(nodes):
            raise ValueError(
                f"{name} on line {line} must be a single value; quote a value that starts with "
                "[ or {, and check the indentation of the next lines"
            )
        if any(part.tag.startswith("!") for part in parts):
            raise ValueError(f'the value of {name} begins with "!"; put it in quotes')
        written[name] = ",".join(part.text for part in parts if part.text)
    settings = {name: value for name, value in written.items() if value}
    if sum(name in settings for name in IDENTITIES) > 1:
        raise ValueError("use only one of user, token and token-file")
    for name in SWITCHES:
        boolean(settings, name, default=False)
    seconds(settings, default=1)
    is_random_order(settings)
    return settings


def _read_text(path: Path) -> str:
    with path.open("rb") as file:
        data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise ValueError(f"larger than {FILE_BYTES_MAX} bytes")
    return decode_text(data, "invalid YAML")


def _suggestion(name: str) -> str:
    matches = difflib.get_close_matches(name.lower(), NAMES, 1)
    return f'did you mean "{matches[0]}"?' if matches else f"valid settings are {', '.join(NAMES)}"


def merge(
    explicit: dict[str, str],
    environ: dict[str, str],
    file: dict[str, str],
    warn: Callable[[str], object],
) -> dict[str, str]:
    """Combine the sources, which are in order of precedence.

    Only the first identity is kept, and the file's password is used only for the file's user.
    With a file, credentials for HTTPS endpoints are dropped if plain HTTP endpoints override those,
    because such a server is probably unrelated. Variables alone behave as in etcdctl.
    """
    everything = file | environ | explicit
    merged = {name: value for name, value in everything.items() if name not in IDENTITIES}

    def is_downgraded(configured: dict[str, str]) -> bool:
        return bool(file) and _is_https(configured) and not _is_https(everything)

    for source, configured in ((explicit, everything), (environ, file | environ), (file, file)):
        if name := next((name for name in IDENTITIES if source.get(name)), None):
            if is_downgraded(configured):
                warn(
                    "the configured credentials are for HTTPS endpoints, and are not sent over "
                    "plain HTTP; use https://, or pass credentials along with the endpoints"
                )
                merged.pop("password", None)
            else:
                merged[name] = source[name]
            break
    is_from_file = "password" not in explicit and "password" not in environ
    if is_from_file and (merged.get("user") != file.get("user") or is_downgraded(file)):
        merged.pop("password", None)
    return merged


def split_user(settings: dict[str, str]) -> dict[str, str]:
    """Separate the password in ``user: name:password``, unless there is a password setting."""
    name, separator, password = settings.get("user", "").partition(":")
    if not separator or "password" in settings:
        return settings
    return settings | {"user": name, "password": password}


def has_tls(settings: Mapping[str, str]) -> bool:
    """Return whether there is a TLS setting, which makes HTTPS the default scheme."""
    return (
        any(settings.get(name) for name in ("cacert", "cert", "key"))
        or boolean(settings, "insecure-skip-tls-verify", default=False)
        or not boolean(settings, "insecure-transport", default=True)
    )


def _is_https(settings: Mapping[str, str]) -> bool:
    """Return whether there are endpoints, and all of them use HTTPS."""
    urls = settings.get("endpoints", "").lower().replace(",", " ").split()
    return bool(urls) and all(
        url.startswith("https://") if "://" in url else has_tls(settings) for url in urls
    )


def boolean(settings: Mapping[str, str], name: str, *, default: bool) -> bool:
    """Return the value of a switch.

    Raises:
        ValueError: It is neither true nor false.
    """
    value = _BOOLEANS.get(settings.get(name, str(default)).lower())
    if value is None:
        raise ValueError(f"{name} must be true or false, not {settings[name]!r}")
    return value


def is_random_order(settings: Mapping[str, str]) -> bool:
    """Return whether a long-running client chooses its endpoints at random.

    Raises:
        ValueError: The order is unknown.
    """
    order = settings.get("endpoint-order", "random")
    if order not in ORDERS:
        raise ValueError(f"endpoint-order must be {' or '.join(ORDERS)}, not {order!r}")
    return order == "random"


def seconds(settings: Mapping[str, str], *, default: float) -> float:
    """Return the timeout, which is written in seconds or as a duration such as ``1m30s``.

    Raises:
        ValueError: It is not a positive duration.
    """
    text = settings.get("timeout", str(default))
    try:
        value = float(text)
    except ValueError:
        value = (nanoseconds(text) or 0) / 1e9
    if not value > 0:
        raise ValueError(f"timeout must be a positive number of seconds, such as 5s, got {text}")
    return min(value, DURATION_SECONDS_MAX)
