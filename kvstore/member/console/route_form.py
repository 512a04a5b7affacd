"""Reads and writes the fields of a route that the console's form shows.

An edit changes only the fields whose value differs, so the others keep their text and comments.
The engine validates the result, like any other write.
"""

import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec

from kvstore.documents.yaml_output import yaml_text
from kvstore.errors import ConfigError
from kvstore.routes.parsing.route_parser import ANYONE, FIELDS
from kvstore.routes.sections import reading
from kvstore.util import yaml_reader
from kvstore.util.text_encoding import decode_stored

_SOURCE: Final = "the route"


class RouteForm(msgspec.Struct, forbid_unknown_fields=True):
    """The form's fields. ``anyone`` means that callers need no credentials."""

    service: str = ""
    hosts: list[str] = []
    path: str = ""
    consumers: list[str] = []
    groups: list[str] = []
    anyone: bool = False


class StoredRoute(msgspec.Struct, forbid_unknown_fields=True):
    """A stored route."""

    document: bytes


class EditedRoute(msgspec.Struct, forbid_unknown_fields=True):
    """The form for a stored ``document``, or for a new route."""

    form: RouteForm
    document: bytes | None = None


def form_of(request: StoredRoute) -> dict[str, object]:
    """Return a route's ``form``, and the names of its ``other`` fields."""
    fields = _fields(request.document)
    other = [name for name in fields if name not in ("service", "host", "path", "by_name", "allow")]
    return {
        "form": _form(request.document),
        "other": other + [f"allow.{it}" for it in _kept(fields)],
    }


def with_form(request: EditedRoute) -> dict[str, str]:
    """Return the ``document`` that has the form's values."""
    stored, form = request.document, request.form
    before, shown = ({}, None) if stored is None else (_fields(stored), _form(stored))
    edits: dict[str, Any] = {}
    if shown is None or form.service != shown.service:
        edits["service"] = form.service
    if shown is None or form.hosts != shown.hosts:
        edits["host"] = form.hosts[0] if len(form.hosts) == 1 else form.hosts
    if shown is None or form.path != shown.path:
        edits["path"] = form.path
    if edits.keys() & {"host", "path"}:
        edits["by_name"] = not (form.hosts or form.path)
    if shown is None or _callers(form) != _callers(shown):
        edits["allow"] = _callers(form)[0] | _kept(before) or (ANYONE if form.anyone else None)
    after = {name: value for name, value in (before | edits).items() if value or name not in edits}
    if stored is None:
        return {"document": yaml_text(after)}
    return {"document": _rewritten(decode_stored(stored, _SOURCE), edits, after)}


def _fields(document: bytes) -> dict[str, Any]:
    """Return a route's fields. As for the gateway, every scalar is a string."""
    with reading("x", document, _SOURCE) as section:
        section.only(FIELDS)
        return section.as_dict()


def _form(document: bytes) -> RouteForm:
    with reading("x", document, _SOURCE) as route:
        form = RouteForm(route.text("service"), list(route.strings("host")), route.text("path"))
        form.anyone = route.plain("allow") == (ANYONE,)
        if not form.anyone and (allow := route.section("allow")):
            form.consumers = list(allow.strings("consumers"))
            form.groups = list(allow.strings("groups"))
        return form


def _callers(form: RouteForm) -> tuple[dict[str, list[str]], bool]:
    lists = {} if form.anyone else {"consumers": form.consumers, "groups": form.groups}
    return {name: each for name, each in lists.items() if each}, form.anyone


def _kept(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parts of ``allow`` that the form does not show, such as ``addresses``."""
    allow = fields.get("allow")
    if isinstance(allow, list) and allow:
        allow = allow[0]  # The parser reads a list of one mapping as that mapping.
    parts = allow.items() if isinstance(allow, dict) else ()
    return {name: value for name, value in parts if name not in ("consumers", "groups")}


def _rewritten(text: str, edits: Mapping[str, Any], after: dict[str, Any]) -> str:
    """Apply edits in the document's own format. Other YAML than a block mapping is replaced."""
    if not edits:
        return text
    with suppress(ValueError):
        fields = json.loads(text) | edits
        return json.dumps({name: fields[name] for name in after}, indent=2) + "\n"
    whole = yaml_text(after)
    with suppress(ConfigError):
        if _fields((edited := _with_lines(text, edits)).encode()) == _fields(whole.encode()):
            return edited
    return whole


def _with_lines(text: str, edits: Mapping[str, Any]) -> str:
    """Replace, remove or append the lines of some top-level fields."""
    root = yaml_reader.only_document(yaml_reader.read_yaml(text, alias_bytes_max=0))
    assert isinstance(root, yaml_reader.Mapping), "its fields have been read"
    new = {name: [yaml_text({name: value})] if value else [] for name, value in edits.items()}
    lines = [line + "\n" for line in text.removesuffix("\n").split("\n")]
    end = len(lines)
    for name, _ in reversed(root.entries):
        start = name.line - 1
        if name.text in new:
            # The comments that follow a field introduce the next one.
            while end > start + 1 and lines[end - 1].strip()[:1] in ("", "#"):
                end -= 1
            lines[start:end] = new.pop(name.text)
        end = start
    return "".join([*lines, *[*each for each in new.values()]])


ROUTE_RULES: Final[Mapping[str, tuple[type[msgspec.Struct], Callable[[Any], object]]]] = {
    "route-form": (StoredRoute, form_of),
    "route-with-form": (EditedRoute, with_form),
}
"""The request type and the function of each conversion, by its name in the URL."""
