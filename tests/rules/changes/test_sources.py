"""The rules for folders and files, which only the CLI reads."""

from pathlib import Path

from kvstore import types as t
from kvstore.types import calls
from tests.rules.changes.table import Done, Rejected, Rule, rows

NO_FILES = dict.fromkeys(("rest", "python", "console"), "it reads neither Git nor exports")


def write_files(site):
    Path("shop.yaml").write_text("port: 80\n")
    Path("all.yaml").write_text("prefix: ''\nkeys:\n  port: '80'\n")
    Path("shop").mkdir()
    Path("shop/.kvstore.yaml").write_text("prefix: shop/\n")
    Path("shop/port").write_text("80")


ONLY_PORT = {"port": "80", "billing/rate": None}
EMPTY_PREFIX = Rule(
    name="empty prefix of a source",
    given={"billing/rate": "1"},
    prepare=write_files,
    ways={"cli": lambda site, arguments: site.cli(f"apply --yes {arguments}")},
    absent=NO_FILES,
    outcomes=[
        Rejected("unset", "shop.yaml --prefix '' --prune --force", "use --all"),
        Rejected("unset for a folder", "shop --prefix '' --prune --dry-run", "use --all"),
        Rejected("all and a prefix", "shop.yaml --prefix shop/ --prune --all", "omit either"),
        Rejected("all and a folder's prefix", "shop --prune --all", "omit either"),
        Done("all", "shop.yaml --prune --all", ONLY_PORT),
        Done("all and the empty prefix", "shop.yaml --prefix '' --prune --all", ONLY_PORT),
        Done("named by the file", "all.yaml --prune", ONLY_PORT),
        Done("without prune", "shop.yaml --prefix ''", {"port": "80"}),
    ],
)


def export_around_a_change(site):
    for name in ("stale", "fresh"):
        site.cli(f"export shop/ {name}")
        Path(f"{name}.yaml").write_text(site.cli("export shop/ -").replace("hello", "bonjour"))
        Path(name, "greeting").write_text("bonjour")
        if name == "stale":
            site.db.put("shop/pool", "50")


STALE_EXPORT = Rule(
    name="stale export",
    given={"shop/greeting": "hello", "shop/pool": "10"},
    prepare=export_around_a_change,
    ways={
        "cli: folder": lambda site, name: site.cli(f"apply --yes {name}"),
        "cli: stamp": lambda site, name: site.cli(f"apply --yes {name}.yaml"),
    },
    absent=NO_FILES,
    outcomes=[
        Rejected("stale", "stale", "shop/pool changed after stale"),
        Done("fresh", "fresh", {"shop/greeting": "bonjour"}),
        Done("forced", "--force stale", {"shop/greeting": "bonjour", "shop/pool": "10"}),
    ],
)


def apply_folder(site, options, *names):
    for name in names:
        Path("folder", name).parent.mkdir(parents=True, exist_ok=True)
        Path("folder", name).write_text("80")
    return site.cli(f"apply --yes folder --prefix {options}")


MISSING_SLASH = Rule(
    name="folder under a prefix without a slash",
    given={"config/shop-admin/port": "1", "dbport": "1"},
    ways={"cli": lambda site, it: apply_folder(site, *it)},
    absent=NO_FILES,
    outcomes=[
        Rejected("joined", ("config/cart", "port"), "like config/cartport.*'config/cart/'"),
        Rejected("beside a neighbor", ("config/shop", "port"), "like config/shopport"),
        Rejected("numbered file", ("nginx", "10-base.conf"), "like nginx10-base.conf"),
        Done("slash", ("config/cart/", "port"), {"config/cart/port": "80"}),
        Done("punctuation", ("cart.", "port"), {"cart.port": "80"}),
        Done("numbers", ("node", "1/url", "2"), {"node1/url": "80", "node2": "80"}),
        Done("stored that way", ("db", "port", "pool"), {"dbport": "80", "dbpool": "80"}),
        Done("forced", ("config/cart --force", "port"), {"config/cartport": "80"}),
    ],
)


def test_console_offers_to_force_an_import_without_a_slash(site):
    source = t.KeysSource([t.SourceKey(b"port", b"80")])
    request = t.ChangeRequest(b"app", keys=source, for_console=True, returns_rejection=True)
    rejection = site.client.call(calls.CHANGE, request).rejection
    assert rejection.is_forceable
    assert rejection.message.endswith("use the prefix 'app/'")


@rows(EMPTY_PREFIX, STALE_EXPORT, MISSING_SLASH)
def test_rule(row, site):
    row.check(site)
