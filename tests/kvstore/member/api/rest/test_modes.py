"""No query parameter is silently ignored."""

import re
from itertools import combinations

import pytest

from kvstore.errors import KvError
from kvstore.member.api.rest.modes import Mode, ignored_warnings, select_mode
from kvstore.member.api.rest.router import GROUPS
from tests.kvstore.member.api.rest.watch_client import Client
from tests.kvstore.member.api.rest_conformance import DOCUMENT

ROUTES = [route for group in GROUPS for route in group.routes() if len(route.query.modes) > 1]
each_route = pytest.mark.parametrize("route", ROUTES, ids=lambda route: route.handler.__name__)


@pytest.mark.parametrize(
    ("target", "message"),
    [
        ("config?prefix=a/&stored", "'stored' requires 'format'"),
        ("config?prefix=a/&prefix", "'prefix' is missing"),
        ("config?prefix=a/&format=json&watch&wait=1", "'wait' cannot be combined with 'watch'\\."),
        ("kv/a?prefix&history", "'prefix' cannot be combined with 'history'.*/v1/history/"),
        ("config?prefix=a/&explain&watch", "'watch' cannot be combined with 'explain'"),
        ("revisions?changes", "'changes' requires 'revision' or 'time'"),
    ],
)
@pytest.mark.parametrize("accept", ["*/*", "application/x-ndjson"])
async def test_parameter_without_an_effect_is_rejected(target, message, accept):
    path, _, query = target.partition("?")
    with pytest.raises(KvError) as raised:
        await Client().ask("GET", f"/v1/{path}", query, Accept=accept)
    assert re.search(message, raised.value.hint or raised.value.message)


@pytest.mark.parametrize(
    ("target", "message"),
    [
        ("kv/a?prefix&raw", "'raw' cannot be combined with 'prefix'"),
        ("revisions?revision=3&reveal", "'reveal' requires 'changes'"),
        ("rollouts/a?reveal&keys_only", "'reveal' cannot be combined with 'keys_only'"),
    ],
)
def test_parameter_that_a_release_accepted_gets_a_warning(target, message):
    path, _, query = target.partition("?")
    (warning,) = Client().router.route("GET", f"/v1/{path}").declared.query.parse(query).warnings
    assert re.search(message, warning.replace("had no effect: it ", ""))


@pytest.mark.parametrize(
    ("path", "query", "selectors"),
    [
        ("/v1/kv/a", "prefix=true&watch=false&history=0", ["prefix"]),
        ("/v1/kv/a", "search=false", ["search"]),
        ("/v1/config", "prefix=a/&format=json&revision=0", ["format"]),
    ],
)
def test_parameter_that_is_off_fits_any_mode(path, query, selectors):
    assert (
        Client().router.route("GET", path).declared.query.parse(query).mode.selectors == selectors
    )


@each_route
def test_each_mode_is_reachable_with_its_options_and_documented(route):
    method, path = route.rest
    for mode in route.query.modes:
        names = mode.selectors + [group[0] for group in mode.options]
        assert select_mode(route.query.modes, names) is mode
        assert mode.summary in DOCUMENT["paths"][path][method.lower()]["description"]


@each_route
def test_any_combination_is_used_in_full_or_explained(route):
    for size in (1, 2, 3):
        for names in combinations(route.query.parameters, size):
            outcome: Mode | KvError
            try:
                outcome = select_mode(route.query.modes, names)
            except KvError as error:
                outcome = error
            if isinstance(outcome, KvError):
                misplaced, other, *_ = re.findall(r"'(\w+)'", outcome.message)
                assert misplaced in names
                assert (other in names) == ("cannot be combined" in outcome.message)
            else:
                warnings = ignored_warnings(outcome, route.query.modes, names)
                unused = [name for name in names if name not in outcome.names]
                assert [warning.split("'")[1] for warning in warnings] == unused


def test_watch_as_a_path_points_to_the_parameter():
    with pytest.raises(KvError) as raised:
        Client().router.route("GET", "/v1/watch/a")
    assert "/v1/kv/KEY?watch" in raised.value.hint
