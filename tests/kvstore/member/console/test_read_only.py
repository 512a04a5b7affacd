"""With --ui-read-only each call that writes is refused to the page, and to the page alone."""

from types import SimpleNamespace

import pytest

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.console.csrf import ReadOnlyCaller
from kvstore.member.console.read_only import READ_ONLY, ReadOnlyInterceptor
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.types.calls import CALLS

PAGE = ReadOnlyCaller()
READ = t.TxnRequest(success=[t.RequestOp(request_range=t.RangeRequest(b"a"))])
WRITE = t.TxnRequest(success=[t.RequestOp(request_put=t.PutRequest(b"a"))])
SINGLE = sorted(
    {(row.method, row.request) for row in CALLS if not row.shape.is_stream}, key=lambda row: row[0]
)
MAY = {"authenticate"} | {row.method for row in CALLS if row.is_read} - {
    "config_report",
    "health_report",
}


class Recorder(SimpleNamespace):
    """A service whose every method is answered."""

    def __init__(self):
        for row in CALLS:
            if not row.shape.is_stream or row.method == "lease_keep_alive":
                setattr(self, row.method, lambda request, caller, reply: reply("done"))
            else:
                setattr(self, row.method, "a stream")
            setattr(self, row.method, ReadOnlyInterceptor().wrap(row, getattr(self, row.method)))


def asked(service, method, request, caller):
    responses: list[object] = []
    getattr(service, method)(request, caller, responses.append)
    (response,) = responses
    return response


@pytest.mark.parametrize(("method", "request_type"), SINGLE, ids=[name for name, _ in SINGLE])
def test_read_only_console_rejects_every_call_that_may_write(method, request_type):
    service = Recorder()
    request = WRITE if request_type is t.TxnRequest else request_type()
    if request_type is t.AlarmRequest:
        request = t.AlarmRequest(t.AlarmAction.DEACTIVATE)
    elif request_type is t.BatchRequest:
        request = t.BatchRequest(success=WRITE.success)
    elif request_type is t.LogLevelRequest:
        request = t.LogLevelRequest("debug")
    elif request_type is t.UpgradeRequest:
        request = t.UpgradeRequest(finalize=True)
    elif request_type is t.DowngradeRequest:
        request = t.DowngradeRequest(t.DowngradeAction.ENABLE)
    response = asked(service, method, request, PAGE)
    if method in MAY:
        assert response == "done"
    else:
        assert isinstance(response, KvError)
        assert (response.code, response.message) == (Code.PERMISSION_DENIED, READ_ONLY)
        assert "--ui-read-only" in response.hint
    assert asked(service, method, request, ANONYMOUS_CALLER) == "done"


def test_read_only_console_allows_read_only_forms_of_those_calls():
    service = Recorder()
    assert asked(service, "txn", READ, PAGE) == "done"
    assert asked(service, "alarm", t.AlarmRequest(t.AlarmAction.GET), PAGE) == "done"


def test_read_only_console_rejects_lease_renewals_but_allows_watches():
    service = Recorder()
    keep = t.LeaseKeepAliveRequest(5)
    assert isinstance(asked(service, "lease_keep_alive", keep, PAGE), KvError)
    assert asked(service, "lease_keep_alive", keep, ANONYMOUS_CALLER) == "done"
    watch: object = service.open_watch
    assert watch == "a stream"
