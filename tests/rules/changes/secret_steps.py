"""Steps that the rules about secrets share."""

import json
from pathlib import Path

from kvstore import types as t

PIN = "shop/db/pin"
SHOP = {"shop/db/host": "db1", PIN: "hunter2"}


def mask(*prefixes):
    def prepare(site):
        for prefix in prefixes:
            site.client.policy_set(t.Policy(prefix.encode(), secret=True))

    return prepare


def uploads(prefix, *, prune=True):
    """Return the ways to upload a file, given its text, its format and any one option."""

    def parts(text, file_format="yaml", option=""):
        return text + "\n", file_format, option

    def rest(site, text, file_format, option):
        query = f"prefix={prefix}&format={file_format}&prune={json.dumps(prune)}&{option}"
        return site.rest("PUT", f"/v1/config?{query}", text)

    def cli(site, text, file_format, option):
        Path(f"file.{file_format}").write_text(text)
        flags = " ".join(f"--{each}" for each in (option, "prune" if prune else "") if each)
        return site.cli(f"apply -y --prefix {prefix} {flags} file.{file_format}")

    def python(site, text, file_format, option):
        flags = {option: True} if option else {}
        return site.python(
            lambda db: db.apply(prefix, text, format=file_format, prune=prune, **flags)
        )

    def console(site, text, file_format, option):
        source = t.DocumentSource(text.encode(), file_format, keep=not prune)
        request = t.ChangeRequest(prefix.encode(), source, prune=prune)
        request.force, request.unmask = option == "force", option == "unmask"
        return site.change(request)

    ways = (rest, cli, python, console)
    return {way.__name__: lambda site, it, way=way: way(site, *parts(*it)) for way in ways}
