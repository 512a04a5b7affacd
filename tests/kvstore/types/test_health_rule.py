"""The table by which the results of health checks combine."""

from itertools import product

import pytest
from msgspec.structs import replace

from kvstore.types import KeyValue
from kvstore.types.health_rule import CheckResults, combine, ejections
from kvstore.types.omitted_keys import OmittedKeys, key_digest

NAME = "services/web/1"
ITEM = KeyValue(NAME.encode(), 5, 5, 1, b'{"address":"a:1","health":"/"}', 7)
CURRENT = CheckResults({"services/": 9})
GATEWAYS = {
    "passes": CURRENT,
    "ejects": replace(CURRENT, aside=frozenset({NAME})),
    "fails": replace(CURRENT, unhealthy=frozenset({NAME})),
    "starts": replace(CURRENT, starting=frozenset({NAME})),
    "lags": replace(CURRENT, revisions={"services/": 4}),
    "overflows": replace(CURRENT, is_truncated=True),
    "passed": replace(CURRENT, stale="cut off"),
    "failed": replace(CURRENT, stale="cut off", unhealthy=frozenset({NAME})),
}


def expected(gateways: tuple[str, ...], own: str) -> str:
    count = gateways.count
    passes, fails = count("passes") + count("ejects"), count("fails")
    if passes != fails:
        return "passing" if passes > fails else "failing"
    if passes or own == "failing":
        return own or "passing"
    if count("starts") or count("lags"):
        return "starting"
    has_failed = not count("overflows") and count("failed") > count("passed")
    return own or ("failing" if has_failed else "unchecked")


@pytest.mark.parametrize("own", ["", "passing", "failing"])
def test_every_combination_follows_the_table(own: str) -> None:
    reports = {f"own_{own}": frozenset({(ITEM.key, ITEM.lease)})} if own else {}
    for gateways in (each for size in range(4) for each in product(GATEWAYS, repeat=size)):
        processes = {b"gateway/members/%d/1" % n: GATEWAYS[each] for n, each in enumerate(gateways)}
        verdicts = replace(combine(processes, lambda _: ITEM.create_revision), **reports)
        assert verdicts.status_of(ITEM) == expected(gateways, own), gateways


def test_workers_of_one_gateway_have_one_vote() -> None:
    processes = {b"gateway/members/a/%d" % pid: GATEWAYS["fails"] for pid in range(4)}
    verdicts = combine(processes | {b"gateway/members/b/1": CURRENT}, lambda _: 5)
    assert verdicts.status_of(ITEM) == "passing"


@pytest.mark.parametrize(
    ("gateways", "is_ejected"),
    [
        ("ejects", True),
        ("ejects passes", True),
        ("ejects passes passes", False),
        ("avoids", True),
        ("avoids passes", False),
        ("avoids avoids passes", True),
        ("avoids ejects passes", True),
    ],
)
def test_half_of_the_gateways_eject_an_instance(gateways: str, is_ejected: bool) -> None:
    kinds = GATEWAYS | {"avoids": replace(GATEWAYS["fails"], aside=frozenset({NAME}))}
    processes = {b"%d/1" % n: kinds[each] for n, each in enumerate(gateways.split())}
    assert (ITEM.key in ejections(processes)) == is_ejected


@pytest.mark.parametrize("own", ["", "passing", "failing"])
def test_omitted_instance_has_the_status_of_a_listed_one(own: str) -> None:
    digests, cut_off = frozenset({key_digest(NAME)}), replace(CURRENT, is_truncated=True)
    omitting = {
        "passes": replace(cut_off, omitted=OmittedKeys()),
        "fails": replace(cut_off, omitted=OmittedKeys(unhealthy=digests)),
        "starts": replace(cut_off, omitted=OmittedKeys(starting=digests)),
        "overflows": replace(cut_off, omitted=OmittedKeys(is_truncated=True)),
    }
    kinds = [*omitting.items(), *((name, GATEWAYS[name]) for name in omitting)]
    reports = {f"own_{own}": frozenset({(ITEM.key, ITEM.lease)})} if own else {}
    for gateways in (each for size in range(4) for each in product(kinds, repeat=size)):
        processes = {b"%d/1" % n: results for n, (_, results) in enumerate(gateways)}
        verdicts = replace(combine(processes, lambda _: ITEM.create_revision), **reports)
        status = verdicts.within(b"services/web/", 9).status_of(ITEM)
        assert status == expected(tuple(name for name, _ in gateways), own), gateways
