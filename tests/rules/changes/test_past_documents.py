"""``/v1/config``, ``explain`` and ``get`` read the past, also from retained history."""

import json

import pytest

from kvstore import types as t
from tests.rules.changes.site import RejectedError

LAYERS = "/v1/config?prefix=app/base/&prefix=app/prod/"


@pytest.fixture(params=["uncompacted", "compacted"])
def then(request, site):
    """Return the revision and the time of two layers that have changed since."""
    site.client.policy_set(t.Policy(b"app/", keep_seconds=3600))
    site.db.apply("app/base/", {"port": 80, "host": "dev"})
    site.db.apply("app/prod/", {"host": "old"})
    first = site.db.revisions().current
    while site.db.revisions().current.time == first.time:
        site.db.put("elsewhere", "")
    site.db.apply("app/base/", {"port": "auto", "host": "dev"})
    site.db.apply("app/prod/", {"host": "new"})
    if request.param == "compacted":
        site.client.compact(site.db.put("elsewhere", ""), physical=True)
    return first.revision, first.time.isoformat()


def test_past_document_has_all_layers_and_makes_no_reader(site, then):
    revision, time = then
    for point in (f"revision={revision}", f"time={time}"):
        assert site.rest("GET", f"{LAYERS}&format=json&{point}") == {"port": 80, "host": "old"}
        view = site.rest("GET", f"{LAYERS}&{point}")
        assert (view["revision"], view["layers"][1]["items"][0]["value"]) == (revision, "old")
    with pytest.raises(RejectedError, match="409: there were no keys under app/prod/ at that"):
        site.rest("GET", f"{LAYERS}&format=json&revision={revision - 1}")
    with pytest.raises(RejectedError, match="future revision"):
        site.rest("GET", f"{LAYERS}&format=json&revision=999999")
    assert site.rest("GET", "/v1/readers/app/")["readers"] == []


def test_revision_of_a_follower_is_a_position(site, then):
    url, current = f"{LAYERS}&format=json&revision={then[0]}", {"port": "auto", "host": "new"}
    assert site.rest("GET", f"{url}&wait=1s") == current
    assert site.rest("GET", f"{url}&instance=a") == current
    assert site.rest("GET", url, If_None_Match='"other"') == current


def test_explain_and_get_read_the_past(site, then):
    revision, time = then
    for point in (f"--revision {revision}", f"--time {time}"):
        assert 'host = "old"' in site.cli(f"explain app/base/ app/prod/ {point}")
    explained = site.rest("GET", f"{LAYERS}&explain&time={time}")
    assert "new" not in json.dumps(explained["properties"])
    assert site.cli(f"get app/prod/host --time {time} --print-value-only").startswith("old\n")
    assert site.cli(f"get --prefix app/ --time {time} --count-only").startswith("3\n")
