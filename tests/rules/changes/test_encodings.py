"""A file is decoded in the encoding that its user declares, and in no other."""

from pathlib import Path

from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

LATIN_1 = "# Größen\ncity=Köln\n".encode("latin-1")
CITY = {"shop/city": "Köln"}


def upload(site, content, encoding):
    media_type = f'text/plain; Charset="{encoding}"' if encoding else "text/plain"
    url = "/v1/config?prefix=shop/&format=properties"
    return site.rest("PUT", url, content, Content_Type=media_type)


def apply(site, content, encoding):
    Path("shop.properties").write_bytes(content)
    return site.cli(f"apply --yes --prefix shop/ shop.properties --encoding={encoding}")


def import_in_console(site, content, encoding):
    query = f"name=shop.properties&prefix=shop/&encoding={encoding}"
    parsed = site.console("POST", f"/ui/convert/parse?{query}", content)
    if parsed.get("needs_encoding"):
        raise RejectedError(parsed["problem"])
    keys = {"keys": [{"name": key, "value": value} for key, value in parsed["keys"]]}
    return site.console("POST", "/ui/change", {"prefix": parsed["prefix"], "keys": keys})


ENCODING = Rule(
    name="declared encoding",
    given={},
    ways={
        "rest": lambda site, it: upload(site, *it),
        "cli": lambda site, it: apply(site, *it),
        "console": lambda site, it: import_in_console(site, *it),
    },
    absent={"python": "the caller decodes the file"},
    outcomes=[
        Done("declared", (LATIN_1, "ISO-8859-1"), CITY),
        Done("byte order mark", ("city=Köln\n".encode("utf-16"), "ISO-8859-1"), CITY),
        Rejected("undeclared", (LATIN_1, ""), "line 1 is not UTF-8.*(--encoding|as UTF-8$)"),
        Rejected("unknown", (LATIN_1, "latin-99"), "unknown encoding 'latin-99'"),
        Rejected("wrong", (b"a=1\nb=\x81\n", "windows-1252"), "line 2 is not CP1252"),
    ],
)


@rows(ENCODING)
def test_rule(row, site):
    row.check(site)
