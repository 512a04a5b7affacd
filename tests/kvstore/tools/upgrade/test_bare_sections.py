"""``upgrade status`` lists the documents in which a bare name stops hiding a section."""

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.health.models import MemberHealth
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Step
from kvstore.tools.upgrade.review import review
from kvstore.types.calls import CONFIG_READERS, CONFIG_REPORT
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION
from tests.rules.changes.site import open_site

MEMBER = MemberHealth(
    id="1", name="n1", reachable=True, version=PREVIOUS_VERSION, leader="1", state_format=9
)
UPGRADED = replace(MEMBER, version=KVSTORE_VERSION)
LAYERS = "prefix=base/&prefix=prod/"


@pytest.fixture
def site():
    with open_site(lambda *_: (0, b"", "")) as site:
        site.db.apply("base/", {"db": {"host": "a"}, "port": 80})
        yield site


def findings(site, member=MEMBER, steps=tuple(Step)):
    listed = review(Cluster(site.client, [member]), steps)
    return [each for each in listed if each.kind == "bare-section" and each.result.subject]


@pytest.mark.parametrize("whole", ["", "whole"])
def test_document_that_changes_is_listed_for_its_readers_step(site, whole):
    site.rest("PUT", f"/v1/config?prefix=prod/&format=yaml&{whole}", "db:\nport:\n")
    site.rest("GET", f"/v1/config?{LAYERS}&format=json")
    site.rest("PUT", f"/v1/instances/web?{LAYERS}&session=s&ttl=5m", {"revision": 1})
    of_members, of_programs = findings(site)
    assert (of_members.step, of_programs.step) == (Step.MEMBERS, Step.PROGRAMS)
    assert of_members.id == "bare-section:base/+prod/"
    assert "'db:' in prod/" in of_members.result.problem
    assert "port" not in of_members.result.problem
    assert "web" in of_programs.result.problem


@pytest.mark.parametrize(
    ("text", "format_name"),
    [("db: null\n", "json"), ("port:\nnew:\n", "json"), ("db:\n", "properties")],
)
def test_document_that_stays_the_same_is_not_listed(site, text, format_name):
    site.rest("PUT", "/v1/config?prefix=prod/&format=yaml", text)
    site.rest("GET", f"/v1/config?{LAYERS}&format={format_name}")
    assert findings(site) == []
    assert findings(site, UPGRADED, [Step.ROLLBACK]) == []


@pytest.mark.parametrize(("member", "step"), [(MEMBER, Step.PROGRAMS), (UPGRADED, Step.ROLLBACK)])
def test_instance_that_reads_variables_is_not_listed(site, member, step):
    def report(name, reload, program="", format_name=""):
        reporter = t.Reporter([b"base/", b"prod/"], name, "s", format=format_name)
        request = t.ConfigReportRequest(reporter, 1, ttl=300, reload=reload, program=program)
        site.client.call(CONFIG_REPORT, request)

    site.rest("PUT", "/v1/config?prefix=prod/&format=yaml", "db:\nport:\n")
    report("variables", t.RELOAD_RESTART, "hash")
    assert findings(site, member, [step]) == []
    report("file", t.RELOAD_RESTART, "hash", "json")
    report("rest", t.RELOAD_RESTART)
    report("typed", t.RELOAD_LIVE)
    [finding] = findings(site, member, [step])
    assert finding.result.problem.endswith("typed settings: file, rest, typed.")


def test_rollback_lists_a_document_once_for_its_readers_and_instances(site):
    site.rest("PUT", "/v1/config?prefix=prod/&format=yaml", "db:\nport:\n")
    site.rest("GET", f"/v1/config?{LAYERS}&format=json")
    [of_reader] = findings(site, UPGRADED, [Step.ROLLBACK])
    assert of_reader.id == "bare-section:base/+prod/"
    assert "'db:' in prod/" in of_reader.result.problem
    assert "delete" in of_reader.result.advice
    site.rest("PUT", f"/v1/instances/web?{LAYERS}&session=s&ttl=5m", {"revision": 1})
    [of_both] = findings(site, UPGRADED, [Step.ROLLBACK])
    assert "web" in of_both.result.problem


def test_member_that_is_down_does_not_stop_a_rollback(site, monkeypatch):
    call = site.client.call

    def without_member(row, request):
        response = call(row, request)
        return replace(response, missing_members=["n2"]) if row is CONFIG_READERS else response

    monkeypatch.setattr(site.client, "call", without_member)
    assert review(Cluster(site.client, [UPGRADED]), [Step.ROLLBACK]) == []
    assert review(Cluster(site.client, [MEMBER]), [Step.MEMBERS])
