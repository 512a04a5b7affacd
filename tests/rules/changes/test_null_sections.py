"""An override's empty section does not hide the base layer's values by accident."""

from pathlib import Path

import pytest

from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

READ = "/v1/config?prefix=base/&prefix=prod/&format="
BASE = {"db": {"host": "a", "pool": 5}, "port": 80, "ids": [1]}
COMMENTED = "port: 81\ndb:\n#  pool: 9\n"
HIDES = "db is null in prod/db, which hides .* remove the line 'db:' too.*force"
NULL_DB = {"prod/db": "", "prod/db/pool": None}


def serve(site, format_name="json"):
    site.db.apply("base/", BASE)
    site.db.apply("prod/", {"port": 81, "db": {"pool": 9}})
    site.rest("GET", READ + format_name)


def apply(site, text, options="--prune"):
    Path("prod.yaml").write_text(text)
    return site.cli(f"apply prod.yaml --prefix prod/ --yes {options}")


def upload(send, text, force):
    return send("PUT", f"/v1/config?prefix=prod/&format=yaml&{force}", text)


def reads_db(expected):
    def check(site, result):
        assert site.rest("GET", f"{READ}json")["db"] == expected
        assert "same spelling" not in str(result)

    return check


NULL_SECTION = Rule(
    name="null over a mapping",
    prepare=serve,
    ways={
        "cli": lambda site, it: apply(site, it[0], f"--prune {it[1] and '--force'}"),
        "rest": lambda site, it: upload(site.rest, *it),
        "console": lambda site, it: upload(site.console, *it),
        "python": lambda site, it: site.python(
            lambda db: db.apply("prod/", it[0], format="yaml", prune=True, force=bool(it[1]))
        ),
    },
    outcomes=[
        Rejected("last line commented out", (COMMENTED, ""), HIDES, kind="breaks_reader"),
        Done("heading removed", ("port: 81", ""), {"prod/db/pool": None}, reads_db(BASE["db"])),
        Done("forced", (COMMENTED, "force"), NULL_DB, reads_db(None)),
        Done(
            "over a scalar, a list and nothing",
            ("port:\ndb: {pool: 9}\nids:\nnew:\n", ""),
            dict.fromkeys(["prod/port", "prod/ids", "prod/new"], ""),
        ),
    ],
)


@rows(NULL_SECTION)
def test_rule(row, site):
    row.check(site)


@pytest.mark.parametrize("format_name", ["json", "yaml", "dotnet"])
def test_prune_below_a_stored_heading_is_rejected(site, format_name):
    serve(site, format_name)
    apply(site, COMMENTED, "")
    assert site.contents()["prod/db/pool"] == "9"
    with pytest.raises(RejectedError, match=HIDES):
        apply(site, COMMENTED)


def test_stored_null_does_not_stop_later_changes(site):
    serve(site)
    apply(site, f"{COMMENTED}cache:\n", "--prune --force")
    apply(site, "cache:\ndb:\nport: 82\n")
    site.db.apply("base/", BASE | {"cache": {"size": 1}})
    assert site.rest("GET", f"{READ}json") == {"db": None, "port": 82, "ids": [1], "cache": None}


@pytest.mark.parametrize("format_name", ["properties", "env"])
def test_null_passes_if_all_readers_have_flat_formats(site, format_name):
    serve(site, format_name)
    apply(site, COMMENTED)
    assert b"host" in site.rest("GET", READ + format_name).lower()


def test_null_passes_without_a_reader(site):
    site.db.apply("base/", BASE)
    apply(site, COMMENTED)
    assert site.rest("GET", f"{READ}json")["db"] is None


def test_null_in_a_middle_layer_is_rejected(site):
    site.db.apply("base/", BASE)
    site.db.apply("prod/", {"port": 81})
    site.db.apply("host/", {"db": {"pool": 1}})
    site.rest("GET", f"{READ}json&prefix=host/")
    with pytest.raises(RejectedError, match=HIDES):
        apply(site, COMMENTED)


def test_null_may_replace_a_scalar_that_already_hides_the_mapping(site):
    site.db.apply("base/", BASE)
    site.db.apply("region/", {"db": "none"})
    site.db.apply("prod/", {"port": 81})
    read = "/v1/config?prefix=base/&prefix=region/&prefix=prod/&format=json"
    site.rest("GET", read)
    apply(site, COMMENTED)
    assert site.rest("GET", read)["db"] is None
