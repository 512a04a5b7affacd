"""Programs written for the previous release get the same results, apart from ``intended.py``."""

import re
from typing import Any

import pytest

from tests.compatibility.differential import rest
from tests.compatibility.differential.comparison import differences
from tests.compatibility.differential.intended import INTENDED
from tests.compatibility.differential.recording import record
from tests.e2e.versions import PREVIOUS_RELEASE, ROOT, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def current(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    return record(ROOT, tmp_path_factory.mktemp("current"))


def promised(old: dict[str, Any], new: dict[str, Any]) -> dict[str, Any]:
    """Return the part of a result that must stay: invalid input and error messages may change."""
    if "code" in old:
        has_become_valid = old["code"] == 2 and new["code"] == 0
        return {} if has_become_valid else {"code": old["code"], "output": old["output"]}
    if old["status"] == 400:
        return {}
    return old if old["status"] < 400 else {"status": old["status"]}


def without(pattern: str, result: dict[str, Any]) -> dict[str, Any]:
    return result | {"output": re.sub(pattern, "", str(result["output"]))}


def test_only_the_intended_results_differ(current, tmp_path) -> None:
    unexplained, unused = [], set(INTENDED)
    for case, result in record(source_of(PREVIOUS_RELEASE, tmp_path / "source"), tmp_path).items():
        old, new = promised(result, current[case]), current[case]
        changes = list(differences(old, new))
        row = next((each for each in INTENDED if re.search(each.case, case)), None)
        if changes and row:
            unused.discard(row)
            if not row.added:
                continue
            changes = list(differences(without(row.added, old), without(row.added, new)))
        unexplained += [f"{case} {change} {new.get('errors', '')}" for change in changes]
    assert not unexplained, "\n".join(unexplained[:50])
    assert not unused


def test_every_route_is_compared_on_a_successful_request(current) -> None:
    assert [
        route
        for route in rest.TARGETS
        if not any(current[str(each)]["status"] < 300 for each in rest.requests_of(route))
    ] == []


@pytest.mark.parametrize(
    ("case", "name"),
    [
        ("GET /v1/config?prefix=app/&revision=2", None),
        ("GET /v1/config?prefix=app/&revision=2&format=json", None),
        ("GET /v1/kv/app/db?prefix&raw", "raw"),
        ("GET /v1/kv/app/db?prefix&raw application/x-ndjson", "raw"),
        ("GET /v1/rollouts/app/?reveal&keys_only", "reveal"),
        ("GET /v1/revisions?reveal", "reveal"),
        ("GET /v1/revisions?for_revert", "for_revert"),
        ("HEAD /v1/config?prefix=app/&format=json&watch", "watch"),
        ("HEAD /v1/services/web?watch", "watch"),
        ("HEAD /v1/services/web?watch=false", None),
        ("GET /v1/kv/app/db?raw", None),
        ("GET /v1/config?prefix=app/&revision=2&wait=30s", None),
    ],
)
def test_response_names_the_parameter_that_had_no_effect(case, name, current) -> None:
    assert current[case]["status"] == 200
    warning = current[case]["headers"].get("x-kvstore-warning", "")
    assert re.findall(r"parameter '(\w+)' had no effect", warning) == ([name] if name else [])
