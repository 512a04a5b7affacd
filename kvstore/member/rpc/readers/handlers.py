"""The listing of readers, limited to what the caller may read."""

from functools import partial
from typing import Final

from kvstore import types as t
from kvstore.documents.keys import completed_prefix
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.instances import InstanceReaders
from kvstore.member.rpc.readers.registry import ReaderRegistry
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.visibility import Visibility
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.util.time_slicing import Budget, Sliced

_STEP: Final = 64


class ReaderHandlers:
    """Lists the readers of ``/v1/config``, and the instances.

    Attributes:
        table: This member's readers.
        record: Remembers a read, as ``ReaderTable.record`` does.
    """

    def __init__(
        self,
        access: SystemAccess,
        registry: ReaderRegistry,
        instances: InstanceReaders,
        checked: CheckedReaders,
        tasks: Tasks,
    ) -> None:
        self._access = access
        self._registry = registry
        self._instances = instances
        self._checked = checked
        self._tasks = tasks
        self.table = registry.table
        self.record = registry.table.record

    def config_readers(
        self,
        request: t.ConfigReadersRequest,
        caller: CallContext,
        reply: Reply[t.ConfigReadersResponse],
    ) -> None:
        """List the readers of the keys under a prefix. It needs no quorum."""
        self._tasks.start(self._list(request, caller), reply)

    def forget_readers(
        self,
        request: t.ForgetReadersRequest,
        caller: CallContext,
        reply: Reply[t.ForgetReadersResponse],
    ) -> None:
        """Forget the readers at some addresses, until they read again."""
        self._tasks.start(self._forget(request, caller), reply)

    async def _forget(
        self, request: t.ForgetReadersRequest, caller: CallContext
    ) -> t.ForgetReadersResponse:
        prefix = completed_prefix(request.prefix)
        await self._access.admit(request, caller)
        await self._access.admit(t.DeleteRangeRequest(prefix or b"\0", prefix_end(prefix)), caller)
        addresses = set(request.addresses)
        gone = [
            each.address
            for each in (await self._registry.under(prefix)).readers
            if each.address in addresses and any(it.startswith(prefix) for it in each.prefixes)
        ]
        for address in dict.fromkeys(gone):
            await self._registry.forget(prefix, address)
        return t.ForgetReadersResponse(self._access.backend.header(), len(gone))

    async def _list(
        self, request: t.ConfigReadersRequest, caller: CallContext
    ) -> t.ConfigReadersResponse:
        access = self._access
        await access.admit(request, caller)
        if request.checked:
            readers = await self._checked.under(request.prefix)
            response = t.ConfigReadersResponse(access.backend.header(), readers)
        else:
            response = await self._registry.under(request.prefix)
            if request.with_instances:
                response.readers += await self._instances.under(request.prefix, response.readers)
        # Permissions may have been revoked in the meantime.
        identity = await access.admit(request, caller)
        visibility = Visibility(access.backend.machine.auth, identity)
        visible = partial(_visible, response.readers, request.prefix, visibility)
        total, response.readers = len(response.readers), await access.sliced(visible)
        response.skipped = visibility.skipped(request.prefix, hides=len(response.readers) < total)
        return response


def _visible(
    readers: list[t.ConfigReader], prefix: bytes, visibility: Visibility, budget: Budget
) -> Sliced[list[t.ConfigReader]]:
    result = []
    for count, reader in enumerate(readers, 1):
        if not count % _STEP and budget.spent():
            yield
        layers = reader.prefixes
        if visibility.lists(prefix, layers) and visibility.concerns(reader.user, layers):
            result.append(visibility.reader(reader))
    return result
