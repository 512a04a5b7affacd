"""A watch stream that is read only on demand."""

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.util.time_slicing import CountedBudget
from tests.support.host import Host


class Stream:
    """A watch stream that is read only on demand."""

    def __init__(self, host: Host, caller: CallContext) -> None:
        self._host = host
        self.woken = 0
        self._feed = host.run(host.service.open_watch, caller, self._wake)
        self.responses: list[t.WatchResponse] = []

    def _wake(self) -> None:
        self.woken += 1

    def ask(self, request: t.WatchRequest) -> None:
        self._host.run(self._feed.request, request)

    def create(self, key: bytes, range_end: bytes = b"") -> None:
        self.ask(t.WatchRequest(create_request=t.WatchCreateRequest(key, range_end)))

    def take(self) -> list[t.WatchResponse]:
        """Take all available responses."""
        while taken := self._host.run(self._feed.take, CountedBudget(1000), 1 << 20):
            self.responses += taken
        return self.responses

    async def wait_responses(self, count: int) -> list[t.WatchResponse]:
        await self._host.cluster.wait(lambda: len(self.take()) >= count)
        assert len(self.responses) == count
        return self.responses
