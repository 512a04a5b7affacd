"""A caller's request to the agent's ``/v1/config``, ``/v1/instances/`` or ``/v1/services``."""

import math
import re
from typing import Final
from urllib.parse import parse_qs, urlencode

from aiohttp import web

from kvstore.agent.config_url.copies import Source, Subject
from kvstore.agent.config_url.credential import credential_of
from kvstore.agent.config_url.members import Request
from kvstore.agent.config_url.service import (
    DEFINITION_FORMAT,
    SERVICE_PARAMETERS,
    ServiceQuery,
    definition_request,
)
from kvstore.agent.default_token import DefaultToken
from kvstore.documents.variable_names import SEPARATOR, split_separator, with_separator
from kvstore.types.definitions import Definition
from kvstore.types.readers import IDLE_REFRESH

CONFIG_PATH: Final = "/v1/config"
READ_PARAMETERS: Final = frozenset(
    {"prefix", "format", "instance", "session", "required", "optional", "env_separator"}
)

_FORWARDED_HEADERS: Final = (
    *("Accept", "Content-Type", "If-Match", "If-None-Match", "Last-Event-ID"),
    *("X-Kvstore-Message", "X-Kvstore-Commit", "X-Kvstore-Emergency"),
)
_POLL_PARAMETERS: Final = frozenset({"wait", "revision"})


class Read:
    """A caller's request.

    One that names a service is for the definition at first, and for its layers after ``resolve``.

    Raises:
        KvError: The name of the service or the host is invalid.

    Attributes:
        upstream: The request that members get.
        token: The caller's token, or None for a password.
        subject: The token's copy of these prefixes in this format, or None for a password.
        service: The service whose layers the request is for, if any.
        names: The request's parameters, except for those that name a service.
        is_config: Whether the path is ``/v1/config``.
        has_position: Whether the request names the revision after which it follows changes.
        revision: The value of ``revision``, or 0.
        is_resumable: Whether a long poll can be repeated without missing a change.
        is_kept: Whether a successful response may become that copy.
        is_conditional: Whether the caller may have a newer document than the copy.
    """

    def __init__(
        self, request: web.BaseRequest, default_token: DefaultToken, node: str = ""
    ) -> None:
        query = self._query = request.query
        credential = credential_of(request.headers, query.get("token", ""), default_token.current)
        headers = {
            name: ", ".join(request.headers.getall(name))
            for name in _FORWARDED_HEADERS
            if name in request.headers
        }
        headers["Authorization"] = credential.authorization
        target = request.rel_url.raw_path_qs
        if "token" in query:
            target = without_parameter(target, "token")
        self.upstream = Request("GET", target, headers)
        self.token = credential.token
        self.is_config = request.rel_url.raw_path == CONFIG_PATH
        self.names = set(query)
        self.service = None
        if self.is_config and _names_service(request):
            self.service = ServiceQuery.of(query, node)
            self.names.difference_update(SERVICE_PARAMETERS)
        self._target = target
        self.subject = self._subject(target)
        self.unresolve()
        # Without a format, no header marks a canary's candidates.
        may_hide_candidates = "instance" in query and "format" not in query
        self.has_position = "revision" in query or bool(headers.get("Last-Event-ID"))
        revision = query.get("revision", "")
        self.revision = int(revision) if re.fullmatch("[0-9]{1,19}", revision) else 0
        self.is_resumable = self.is_config or self.has_position
        is_document = self.is_config and self.names <= {
            "token",
            *READ_PARAMETERS,
            *_POLL_PARAMETERS,
        }
        is_position = "wait" in query or "instance" in query or "If-None-Match" in headers
        is_past = "revision" in query and not is_position
        self.is_kept = is_document and not (may_hide_candidates or is_past)
        self.is_conditional = "If-None-Match" in headers or not _POLL_PARAMETERS.isdisjoint(query)

    def _subject(self, target: str) -> Subject | None:
        if self.token is None or not self.is_valid():
            return None
        # Latin-1 keeps prefixes distinct that are not UTF-8.
        exact = parse_qs(target.partition("?")[2], keep_blank_values=True, encoding="latin-1")
        separator = exact.get("env_separator", [SEPARATOR])[0]
        format_name = with_separator(self._query.get("format", ""), separator)
        optional = tuple(sorted(set(exact.get("optional", []))))
        return Subject(self.token, exact.get("prefix", []), format_name, bool(optional), optional)

    def unresolve(self) -> None:
        """Make a service's definition the subject, so that a denial of it deletes the copy."""
        if self.service is not None and (asked := self._subject(self._target)) is not None:
            key, host = self.service.key, self.service.host
            separator = self._query.get("env_separator", "")
            choices = (key, host, asked.format, separator, *asked.optional)
            self.subject = Subject(asked.token, [key], DEFINITION_FORMAT, service=choices)

    def resolve(self, definition: Definition) -> None:
        """Replace the name of the service with its layers.

        Raises:
            KvError: The host is invalid.
        """
        assert self.service is not None, "the request names no service"
        target = self._target
        for name in SERVICE_PARAMETERS:
            target = without_parameter(target, name)
        target += f"&{self.service.parameters(definition, self._query)}"
        self.upstream = self.upstream._replace(target=target)
        if self.subject is not None and (subject := self._subject(target)) is not None:
            self.subject = subject._replace(service=self.subject.service)

    def without_position(self) -> Request:
        """Return the request for the current result, instead of one after a revision."""
        target = without_parameter(without_parameter(self.upstream.target, "revision"), "wait")
        return self.upstream._replace(target=target)

    def is_valid(self) -> bool:
        """Return whether the request can be forwarded."""
        strings = {"URL": self.upstream.target, **self.upstream.headers}
        return all(
            (text.isascii() or name == "X-Kvstore-Message")
            and text.replace("\t", " ").isprintable()
            for name, text in strings.items()
        )

    def start_after(self, revision: int) -> None:
        """Give a position to a poll of services that has none."""
        self.upstream = self.upstream._replace(target=f"{self.upstream.target}&revision={revision}")
        self.has_position = self.is_resumable = True

    def waiting(self, seconds: float) -> Request:
        """Return the request with another duration in ``wait``."""
        wait = f"wait={max(1, math.ceil(seconds * 1000))}ms"
        target = re.sub(r"(?<=[?&])wait=[^&]*", wait, self.upstream.target)
        return self.upstream._replace(target=target)


def _names_service(request: web.BaseRequest) -> bool:
    """Return whether to resolve a request. Members explain what is wrong with other forms."""
    query = request.query
    services, hosts = (len(query.getall(name, ())) for name in SERVICE_PARAMETERS)
    return services == 1 and hosts <= 1 and "prefix" not in query and "stored" not in query


def without_parameter(target: str, name: str) -> str:
    """Remove a parameter from an encoded path and query."""
    path, _, query = target.partition("?")
    return f"{path}?" + "&".join(it for it in query.split("&") if it.partition("=")[0] != name)


def refresh_request(source: Source, *, is_idle: bool) -> Request:
    """Return the request that refreshes a copy. If it is idle, a failure raises no alert."""
    subject = source.subject
    if subject.service and subject.format == DEFINITION_FORMAT:
        return definition_request(subject.prefixes[0], f"Bearer {subject.token}")
    parameters = [("prefix", prefix) for prefix in subject.prefixes]
    format_name, separator = split_separator(subject.format)
    if format_name:
        parameters += [("optional", each) for each in subject.optional]
        parameters.append(("format", format_name))
    if separator != SEPARATOR:
        parameters.append(("env_separator", separator))
    # The header makes a member keep no snapshot and no watch stream for the next request.
    kind = IDLE_REFRESH if is_idle else "true"
    headers = {"Authorization": f"Bearer {subject.token}", "X-Kvstore-Refresh": kind}
    if source.etag:
        headers["If-None-Match"] = source.etag
    return Request("GET", f"{CONFIG_PATH}?{urlencode(parameters, encoding='latin-1')}", headers)
