"""The work of an ``apply`` or a ``promote`` that the command must plan itself."""

import json
from collections import Counter

import pytest

from kvstore import types as t
from kvstore.changes import planned
from kvstore.changes.permissions import forbidden_keys
from kvstore.changes.sources.choice import plan_source
from kvstore.changes.writer import OPERATIONS_MAX
from kvstore.client.lowlevel import run as run_call
from kvstore.errors import ErrorKind
from kvstore.types import calls

pytest_plugins = ["kvstore.testing.fixtures"]

COUNT = 3 * OPERATIONS_MAX


@pytest.fixture
def work(db, monkeypatch):
    """Lower the limit of a revision, and count the finished plans and the probes of permissions."""
    monkeypatch.setattr(t, "BATCH_CHANGES_MAX", OPERATIONS_MAX)
    counts: Counter[str] = Counter()
    invoke = db.transport.invoke

    async def counted_plan(*arguments):
        draft = await plan_source(*arguments)
        counts["plans"] += 1
        return draft

    async def counted_call(row, request, **options):
        counts["probes"] += row is calls.TXN and bool(request.failure)
        return await invoke(row, request, **options)

    monkeypatch.setattr(planned, "plan_source", counted_plan)
    monkeypatch.setattr(db.transport, "invoke", counted_call)
    return counts


def values(db, prefix):
    return {item.key.removeprefix(prefix): item.text for item in db.items(prefix)}


@pytest.mark.parametrize("changed", [1, COUNT])
def test_change_takes_one_plan_and_one_probe(run, db, work, tmp_path, changed):
    file = tmp_path / "shop.json"
    apply = ("apply", str(file), "--prefix=config/test/", "--yes")
    promote = ("promote", "config/test/", "config/shop/", "--yes")
    for new in (0, changed):
        document = {f"k{it:03}": "new" if it < new else "old" for it in range(COUNT)}
        file.write_text(json.dumps(document))
        for command in (apply, promote):
            work.clear()
            assert run(*command)[0] == 0
            assert work == {"plans": 1, "probes": 1}
        assert values(db, "config/shop/") == document
    revisions = {item.revision for item in db.items("config/shop/") if item.text == "new"}
    assert len(revisions) == min(changed, COUNT // OPERATIONS_MAX)


@pytest.mark.parametrize("asks", [False, True])
@pytest.mark.usefixtures("work")
def test_undo_advice_names_the_layer_of_a_promoted_service(run, db, monkeypatch, asks):
    for name in ("test", "shop"):
        db.put(
            f"service-definitions/{name}",
            json.dumps({"layers": [f"{name}-app/"], "promoted": f"{name}-app/"}),
        )
    for number in range(OPERATIONS_MAX + 1):
        db.put(f"test-app/k{number}", "x")
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    code, _, errors = run("promote", "test", "shop", "--force", *([] if asks else ["--yes"]))
    assert (code, "kvstore del --prefix shop-app/" in errors) == (0, True), errors


def test_denied_range_falls_back_to_its_keys():
    keys = [b"k%03d" % number for number in range(COUNT)]

    async def send(_row, request, **_):
        ranges = [each.request_delete_range for each in request.failure]
        if any(each.range_end or each.key == keys[7] for each in ranges):
            raise ErrorKind.PERMISSION_DENIED.error()

    assert run_call(forbidden_keys(send, keys)) == {keys[7]}
