"""The table of checks, and how the pipeline decides on findings."""

from collections.abc import AsyncIterator
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.changes.checks import pipeline, size
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.changes.checks.rule import Level, Unfinished
from kvstore.changes.checks.table import RULES, is_correctable
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.draft import Draft
from kvstore.changes.exemptions import EARLIER_STATE
from kvstore.changes.plan import Plan
from kvstore.documents.planning.changes import PlannedChange
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import NoticeKind as Kind

BROKEN = t.Notice.warning(Kind.BROKEN_READER, "shop breaks")
EXPOSED = t.Notice.warning(Kind.UNMASKS_SECRET, "pin is shown")
INVALID = t.Notice.warning(Kind.INVALID_DOCUMENT, "bad route")
ADVICE = t.Notice.warning(Kind.LOCK, "this releases a lock")
DENIED = ErrorFinding.of(Kind.FORBIDDEN, ErrorKind.PERMISSION_DENIED.error())


def change_of(exemptions=frozendict(), **fields) -> Change:
    writes = KeyChanges([t.PutRequest(b"k")])
    request = t.ChangeRequest(**fields)
    return Change(mock.Mock(), request, writes, t.BatchRequest(), exemptions=exemptions)


def outcome(change: Change, *findings: t.Notice) -> tuple[str, list[str]]:
    response, kind = t.ChangeResponse(), ""
    try:
        pipeline.decide(change, findings, response)
    except KvError as error:
        kind = error.kind
    return kind, list(map(str, response.notices))


def test_findings_without_a_description_reject_a_change_by_their_keys() -> None:
    findings = [t.Notice("warning", Kind.UNMASKS_SECRET, "", key) for key in (b"a/pin", b"b/pin")]
    with pytest.raises(KvError, match=r"this applies to a/pin.* b/pin\. Nothing was written"):
        pipeline.decide(change_of(), findings, t.ChangeResponse())


def test_each_kind_has_one_row_and_each_check_one_way_to_fail() -> None:
    assert len({rule.kind for rule in RULES}) == len(RULES)
    checks = {rule.check for rule in RULES}
    assert len({(rule.check, rule.unfinished) for rule in RULES}) == len(checks)
    assert all(rule.override is None for rule in RULES if rule.level is not Level.REJECTS)
    assert all(rule.check.question for rule in RULES if rule.unfinished is not Unfinished.FAIL)


@pytest.mark.parametrize(
    ("fields", "kind", "notices"),
    [
        ({}, "breaks_reader", ["warning: pin is shown"]),
        ({"force": True}, "unmasks_secret", ["warning: shop breaks"]),
        ({"unmask": True}, "breaks_reader", ["note: pin is shown"]),
        ({"force": True, "unmask": True}, "", ["note: pin is shown", "warning: shop breaks"]),
    ],
)
def test_override_accepts_only_its_own_findings(fields, kind, notices) -> None:
    assert outcome(change_of(**fields), EXPOSED, BROKEN) == (kind, notices)


def test_rejection_says_what_overrides_it() -> None:
    response = t.ChangeResponse()
    with pytest.raises(KvError, match="Nothing was written, and 1 more would break") as raised:
        pipeline.decide(change_of(), [BROKEN, EXPOSED, BROKEN], response)
    assert response.rejection == t.Rejection(is_forceable=True, needs_unmask=True)
    assert is_correctable(raised.value)
    assert not is_correctable(DENIED.error)


def test_error_of_the_store_comes_first_and_hides_the_harm_of_a_batch() -> None:
    assert outcome(change_of(), BROKEN, ADVICE, DENIED) == ("permission_denied", [str(ADVICE)])


def test_source_relaxes_only_the_rules_that_it_names() -> None:
    assert outcome(change_of(force=True), INVALID) == ("invalid_gateway_document", [])
    assert outcome(change_of(EARLIER_STATE, force=True), INVALID) == ("", [str(INVALID)])
    assert outcome(change_of(EARLIER_STATE), EXPOSED) == ("", [str(EXPOSED)])
    assert outcome(change_of(EARLIER_STATE), BROKEN) == ("breaks_reader", [])


@pytest.mark.parametrize(
    ("unfinished", "code", "kind"),
    [
        (Unfinished.WARN, Code.INTERNAL, Kind.UNCHECKED),
        (Unfinished.OBJECT, Code.RESOURCE_EXHAUSTED, Kind.BROKEN_READER),
        (Unfinished.OBJECT, Code.INTERNAL, None),
        (Unfinished.RETRY, Code.RESOURCE_EXHAUSTED, None),
        (Unfinished.FAIL, Code.RESOURCE_EXHAUSTED, None),
    ],
)
async def test_row_decides_about_a_check_that_cannot_finish(unfinished, code, kind) -> None:
    async def run(_: Change) -> AsyncIterator[t.Notice]:
        yield ADVICE
        raise KvError(code, "too much")

    check = Check(run, question="whether it works")
    rule = next(each for each in RULES if each.kind == Kind.BROKEN_READER)
    table = {check: rule._replace(check=check, unfinished=unfinished)}
    with mock.patch.object(pipeline, "_BY_CHECK", table):
        if kind is None:
            with pytest.raises(KvError, match="too much"):
                await pipeline.run_checks(change_of())
        else:
            unchecked = t.Notice.warning(kind, "cannot check whether it works: too much")
            assert await pipeline.run_checks(change_of()) == [ADVICE, unchecked]


@pytest.mark.parametrize(
    ("force", "finding", "is_retried"),
    [(False, ADVICE, True), (True, ADVICE, False), (False, BROKEN, False)],
)
async def test_check_without_time_is_retried_unless_forced_or_rejected(force, finding, is_retried):
    async def run(_: Change) -> AsyncIterator[t.Notice]:
        yield finding
        raise ErrorKind.CHECK_TIMED_OUT.error()

    check = Check(run, question="whether it works")
    rule = next(each for each in RULES if each.kind == Kind.BROKEN_READER)
    with mock.patch.object(pipeline, "_BY_CHECK", {check: rule._replace(check=check)}):
        if is_retried:
            with pytest.raises(KvError, match="in time") as raised:
                await pipeline.run_checks(change_of(force=force))
            assert raised.value.retryable
        else:
            findings = await pipeline.run_checks(change_of(force=force))
            assert [each.kind for each in findings] == [finding.kind, Kind.UNCHECKED]


async def test_too_many_keys_for_one_transaction_are_not_blamed_on_their_size() -> None:
    host = mock.Mock(readers=mock.AsyncMock(return_value=[t.ConfigReader(prefixes=[b"shop/"])]))
    keys = [PlannedChange(b"shop/%d" % it, None, b"") for it in range(t.BATCH_CHANGES_MAX + 1)]
    draft = Draft(Plan(b"shop/", 1, keys, (), False, ()))
    change = Change(host, t.ChangeRequest(b"shop/"), KeyChanges(), t.BatchRequest(), draft)
    (finding,) = [each async for each in size.ATOMIC.run(change)]
    assert "at most 10,000 keys that are each valid, or pass --force" in finding.text
