"""A plan is written exactly once, despite lost responses and concurrent writes."""

from __future__ import annotations

import pytest

from kvstore.client import UnknownOutcomeError
from kvstore.client.batch import write_batch
from kvstore.documents.planning.changes import PlannedChange, changes_of
from kvstore.errors import Code
from kvstore.tools.gitops.plan_writer import ConcurrentChangeError, PlanWriter
from tests.support.batches import without_batches

pytest_plugins = ["kvstore.testing.fixtures"]


def changes(db, wanted: dict[str, str]):
    stored = {item.key_bytes: item for item in db.items("a/")}
    return changes_of({key.encode(): text.encode() for key, text in wanted.items()}, stored)


def stored(db) -> dict[str, str]:
    return {item.key: item.text for item in db.items("a/")}


def again(call):
    """Retry a call until its outcome is known."""
    while True:
        try:
            return call()
        except UnknownOutcomeError:
            continue


def test_lost_response_is_not_mistaken_for_a_conflict(db, monkeypatch):
    db.put("a/old", "1")
    plan = changes(db, {"a/new": "1", "a/same": "2"})
    responses = []

    async def lose_first(transport, batch):
        outcome = await write_batch(transport, batch)
        if outcome.succeeded and outcome.header:
            responses.append(outcome.header.revision)
            raise UnknownOutcomeError(Code.UNAVAILABLE, "lost")
        return outcome

    monkeypatch.setattr("kvstore.tools.gitops.plan_writer.write_batch", lose_first)
    writer = PlanWriter(db, again)
    (revision,) = writer.write(writer.split(plan))
    assert stored(db) == {"a/new": "1", "a/same": "2"}
    assert [revision] == responses


def test_change_of_only_a_type_is_not_done_by_another_put(db):
    db.put("a/port", "1")
    change = PlannedChange(b"a/port", db.get("a/port"), b"1", "number")
    db.put("a/port", "1")
    with pytest.raises(ConcurrentChangeError):
        list(PlanWriter(db, again).write([[change]]))


def test_nothing_is_written_if_a_key_of_any_later_transaction_has_changed(db, monkeypatch):
    without_batches(monkeypatch)
    wanted = {f"a/{number:03}": "x" for number in range(200)}
    plan = changes(db, wanted)
    writer = PlanWriter(db, again)
    batches = writer.split(plan)
    assert len(batches) == 2
    db.put("a/199", "mine")
    with pytest.raises(ConcurrentChangeError) as error:
        list(writer.write(batches))
    assert error.value.keys == [b"a/199"]
    assert stored(db) == {"a/199": "mine"}


def test_splitting_a_plan_writes_nothing(db):
    before = db.put("a/x", "1")
    PlanWriter(db, again).split(changes(db, {"a/y": "2"}))
    assert stored(db) == {"a/x": "1"}
    assert db.put("other", "1") == before + 1
