"""An override's bare ``db:`` hides nothing. Only a written null hides the base layer's section."""

import json
from pathlib import Path

import msgspec
import pytest
import yaml

from tests.rules.changes.table import Done, Rule, rows

READ = "/v1/config?prefix=base/&prefix=prod/&format="
DB = {"host": "a", "pool": 5}
BASE = {"db": DB, "port": 80, "ids": [1], "labels": {}}
BARE = "port: 81\ndb:\n#  pool: 9\n"
NULL = "port: 81\ndb: null\n"


def serve(site):
    site.db.apply("base/", BASE)
    site.db.apply("prod/", {"port": 81, "db": {"pool": 9}})
    site.define("shop", "base/", "prod/")


def apply(site, text, prefix="prod/"):
    Path("prod.yaml").write_text(text)
    return site.cli(f"apply prod.yaml --prefix {prefix} --yes --prune")


def upload(send, text, options=""):
    return send("PUT", f"/v1/config?prefix=prod/&format=yaml&prune=true&{options}", text)


def merged_db(site):
    return site.rest("GET", f"{READ}json")["db"]


def reads(**expected):
    def check(site, result):
        assert site.rest("GET", f"{READ}json") == BASE | expected
        assert "same spelling" not in str(result)
        assert ("hides an earlier section" in str(result)) == (expected.get("db", DB) is None)

    return check


WAYS = {
    "cli": apply,
    "rest": lambda site, it: upload(site.rest, it),
    "console": lambda site, it: upload(site.console, it),
    "python": lambda site, it: site.python(
        lambda db: db.apply("prod/", it, format="yaml", prune=True)
    ),
}


def respelled(name, old, new, value, db):
    return Rule(
        name=name,
        prepare=lambda site: (serve(site), apply(site, old)),
        ways=WAYS,
        outcomes=[Done("takes effect", new, {"prod/db": value}, reads(port=81, db=db))],
    )


@rows(
    Rule(
        name="null over a mapping",
        prepare=serve,
        ways=WAYS,
        outcomes=[
            Done("bare", BARE, {"prod/db": "", "prod/db/pool": None}, reads(port=81)),
            Done("null", NULL, {"prod/db": "null", "prod/db/pool": None}, reads(port=81, db=None)),
            Done(
                "bare over a scalar, a list, an empty mapping and nothing",
                "port:\ndb: {pool: 9}\nids:\nlabels:\nnew:\n",
                dict.fromkeys(["prod/port", "prod/ids", "prod/labels", "prod/new"], ""),
                reads(port=None, db=DB | {"pool": 9}, ids=None, new=None),
            ),
        ],
    ),
    respelled("bare to null", BARE, NULL, "null", None),
    respelled("null to bare", NULL, BARE, "", DB),
)
def test_rule(row, site):
    row.check(site)


class Db(msgspec.Struct):
    host: str
    pool: int


class Settings(msgspec.Struct):
    db: Db | None


@pytest.mark.parametrize("options", ["", "whole"])
@pytest.mark.parametrize(("text", "db"), [(BARE, DB), (NULL, None), ("db: ~\n", None)])
def test_all_readers_of_nested_formats_agree(site, text, db, options):
    site.db.apply("base/", BASE)
    upload(site.rest, text, options)
    assert merged_db(site) == db
    assert site.rest("GET", f"{READ}dotnet")["db"] == db
    assert yaml.safe_load(site.rest("GET", f"{READ}yaml"))["db"] == db
    assert json.loads(site.cli("render - --format json --prefix base/ --prefix prod/"))["db"] == db
    with site.db.settings(Settings, "base/", "prod/") as settings:
        assert msgspec.to_builtins(settings.value.db) == db


@pytest.mark.parametrize("format_name", ["properties", "env"])
def test_flat_formats_keep_the_section(site, format_name):
    serve(site)
    apply(site, BARE)
    assert b"host" in site.rest("GET", READ + format_name).lower()


@pytest.mark.parametrize("key", ["", "app.yaml"])
def test_bare_name_inside_a_stored_file_hides_nothing(site, key):
    site.db.put(f"base/{key}", "db: {pool: {size: 5}, tls: {verify: true}}")
    site.db.put(f"prod/{key}", "db:\n  pool:\n  tls: null\n")
    merged = site.rest("GET", f"{READ}json")
    assert merged.get(key, merged) == {"db": {"pool": {"size": 5}, "tls": None}}


def test_bare_name_in_a_middle_layer_hides_nothing(site):
    serve(site)
    apply(site, BARE)
    site.db.apply("host/", {"db": {"pool": 1}})
    assert site.rest("GET", f"{READ}json&prefix=host/")["db"] == DB | {"pool": 1}


@pytest.mark.parametrize(("text", "db"), [(BARE, DB), (NULL, None)])
@pytest.mark.parametrize("export_format", ["document", "yaml"])
def test_export_keeps_the_two_apart(site, text, db, export_format):
    serve(site)
    apply(site, text, "old/")
    apply(site, site.cli(f"export old/ - --format {export_format}"))
    assert merged_db(site) == db


def test_patch_of_a_whole_file_keeps_its_bare_name(site):
    site.db.apply("base/", BASE)
    upload(site.rest, "port: 81\ndb:\n", "whole")
    site.rest("PATCH", "/v1/config?prefix=prod/", {"port": 82})
    assert site.contents()["prod/"] == "port: 82\ndb:\n"


@pytest.mark.parametrize("format_name", ["json", "yaml"])
@pytest.mark.parametrize("stored", ["", "stored"])
def test_reading_and_writing_back_keeps_a_bare_name(site, format_name, stored):
    serve(site)
    apply(site, BARE)
    target = f"/v1/config?prefix=prod/&format={format_name}&{stored}"
    etag = upload(site.rest, BARE, "dry_run")["etag"]
    condition = {"If_Match": etag} if format_name == "yaml" else {}
    assert site.rest("PUT", target, site.rest("GET", target), **condition)["changes"] == []
