"""An upload deletes only what its sender can have meant."""

import json

import pytest

from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

NO_UPLOADS = {"cli": "apply deletes only with --prune, and shows its plan first"}
SERVICES = {f"groups/{name}/{key}": "1" for name in ("mail", "shop") for key in ("host", "port")}
FORM = "application/x-www-form-urlencoded"


def upload(send, prefix, document, prune=None):
    query = "" if prune is None else f"&prune={json.dumps(prune)}"
    return send("PUT", f"/v1/config?prefix={prefix}{query}", document)


MOST_KEYS = Rule(
    name="upload that deletes most keys",
    given=SERVICES,
    ways={
        "rest": lambda site, it: upload(site.rest, *it),
        "console": lambda site, it: upload(site.console, *it),
        "python": lambda site, it: site.python(
            lambda db: db.apply(it[0], it[1], prune=it[2] if it[2:] else None)
        ),
    },
    absent=NO_UPLOADS,
    outcomes=[
        Rejected(
            "parent",
            ("groups/", {"host": "2"}),
            r"4 of the 4 under groups/.*prune=true",
            kind="deletes_most",
        ),
        Rejected(
            "three of four", ("groups/", {"shop": {"host": "1"}}), "3 of the 4", kind="deletes_most"
        ),
        Done(
            "half",
            ("groups/", {"shop": {"host": "1", "port": "1"}}),
            {"groups/mail/host": None, "groups/mail/port": None},
        ),
        Done(
            "asked for",
            ("groups/", {"host": "2"}, True),
            dict.fromkeys(SERVICES) | {"groups/host": "2"},
        ),
        Done("keeping", ("groups/", {"host": "2"}, False), {"groups/host": "2"}),
        Done(
            "two properties",
            ("groups/shop", {"url": "2"}),
            {"groups/shop/host": None, "groups/shop/port": None, "groups/shop/url": "2"},
        ),
        Done(
            "respelled",
            ("groups/", {key[7:].replace("/", "."): "1" for key in SERVICES}),
            dict.fromkeys(SERVICES)
            | {"groups/" + key[7:].replace("/", "."): "1" for key in SERVICES},
        ),
    ],
)

FLATTENED = Rule(
    name="body without a line break",
    given={"shop/name": "shop", "shop/port": "80"},
    ways={
        "rest": lambda site, it: site.rest(
            "PUT", f"/v1/config?prefix=shop/&format={it[0]}", it[1], Content_Type=FORM
        )
    },
    absent=dict.fromkeys(("cli", "python", "console"), "only curl removes line breaks"),
    outcomes=[
        Rejected(
            "hidden line",
            ("properties&prune=false", "name=shopport=81"),
            "curl -T",
            kind="invalid_argument",
        ),
        Rejected("deletion", ("yaml", "name: shop"), "curl -T", kind="invalid_argument"),
        Done("no deletion", ("yaml", "{name: shop, port: 81}"), {"shop/port": "81"}),
        Done("keeping", ("yaml&prune=false", "port: 81"), {"shop/port": "81"}),
        Done("line break", ("yaml", "name: shop\n"), {"shop/port": None}),
    ],
)

OLD_CURL, APPENDED = "curl/7.81.0", "format=yaml&prefix=shop/app.yml"
FILE_NAME = Rule(
    name="file name that curl appends",
    ways={
        "rest": lambda site, it: site.rest("PUT", f"/v1/config?{it[1]}", "a: 1\n", User_Agent=it[0])
    },
    absent=dict.fromkeys(("cli", "python", "console"), "only curl appends the name"),
    outcomes=[
        Rejected(
            "appended",
            (OLD_CURL, APPENDED),
            "400.*file name app.yml.*after 'prefix'",
            kind="invalid_argument",
        ),
        Done("current curl", ("curl/8.5.0", APPENDED), {"shop/app.yml/a": "1"}),
        Done("prefix first", (OLD_CURL, "prefix=app/a.yml&format=yaml"), {"app/a.yml/a": "1"}),
        Done("no file name", (OLD_CURL, "format=yaml&prefix=a/b.com"), {"a/b.com/a": "1"}),
    ],
)


@rows(MOST_KEYS, FLATTENED, FILE_NAME)
def test_rule(row, site):
    row.check(site)


def test_only_the_tag_of_a_read_allows_deleting_most_keys(site):
    for key, value in SERVICES.items():
        site.db.put(key, value)
    target = "/v1/config?prefix=groups/"
    for query, headers in (("&dry_run", {}), ("&force", {}), ("", {"If_Match": "*"})):
        with pytest.raises(RejectedError, match=r"409.*most properties"):
            site.rest("PUT", target + query, {"a": "1"}, **headers)
    tag = site.rest("PUT", f"{target}&dry_run&prune=false", {"a": "1"})["etag"]
    site.rest("PUT", target, {"a": "1"}, If_Match=tag)
    assert site.contents() == {"groups/a": "1"}


def test_empty_prune_does_not_allow_deleting_most_keys(site):
    site.db.apply("shop/", {"a": "1", "b": "1", "c": "1"})
    with pytest.raises(RejectedError, match=r"409.*prune=true"):
        site.rest("PUT", "/v1/config?prefix=shop/&prune=", {"d": "1"})
    site.rest("PUT", "/v1/config?prefix=shop/&prune=", {"a": "1", "b": "1"})
    assert site.contents() == {"shop/a": "1", "shop/b": "1"}


@pytest.mark.parametrize(
    ("method", "target", "body"),
    [
        ("DELETE", "/v1/kv/shop?prefix&force", b""),
        ("POST", "/v1/txn?all", {"then": [{"delete": "", "prefix": True}]}),
    ],
)
def test_empty_value_does_not_turn_off_a_safeguard(site, method, target, body):
    given = {"shop/port": "80", "shop-admin/port": "81"}
    for key, value in given.items():
        site.db.put(key, value)
    with pytest.raises(RejectedError, match=r"400.*is empty; use \w+=true"):
        site.rest(method, f"{target}=", body)
    assert site.contents() == given
    site.rest(method, target, body)
    assert site.contents() == {}


def test_empty_value_does_not_revert_all_keys(site):
    revision = site.db.put("shop/port", "80")
    site.db.put("shop/port", "81")
    with pytest.raises(RejectedError, match=r"400.*is empty; use all=true"):
        site.rest("POST", f"/v1/revert/?revision={revision}&all=")
    site.rest("POST", f"/v1/revert/?revision={revision}&all=true")
    assert site.contents() == {"shop/port": "80"}


def test_properties_that_become_variables_do_not_count(site):
    site.db.apply("shop/", {"server": {"port": 80, "host": "a"}, "db": {"max-pool": 5, "url": "b"}})
    target = "/v1/config?prefix=shop/&format=env"
    with pytest.raises(RejectedError, match="3 of the 4"):
        site.rest("PUT", target, "SERVER_PORT=80\nMAIL_HOST=a\n")
    site.rest("PUT", target, "SERVER_PORT=80\nSERVER__HOST=a\nDB_MAXPOOL=5\nDB_URL=b\n")
    assert site.db.get("shop/server/port") is None
    assert site.db.get("shop/SERVER_PORT").text == "80"


def test_properties_of_a_whole_file_count(site):
    document = {"host": "db1", "port": 80, "tls": True}
    site.rest("PUT", "/v1/config?prefix=groups/shop/&whole", document)
    for target in ("groups/", "groups/shop/", "groups/shop/&whole"):
        with pytest.raises(RejectedError, match="3 of the 3"):
            site.rest("PUT", f"/v1/config?prefix={target}", {"name": "mail"})
    site.rest("PUT", "/v1/config?prefix=groups/shop/&whole", {"host": "db2", "port": 81})
    site.rest("PUT", "/v1/config?prefix=groups/shop/", document)
