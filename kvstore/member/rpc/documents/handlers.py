"""The handlers of the Documents service, which load the parsers and the planner on first use."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from kvstore import types as t
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.report_index import ReportIndex
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.workers import Workers
from kvstore.store.auth.identity import Identity

if TYPE_CHECKING:
    from kvstore.member.rpc.documents.editor import DocumentEditor, StoredText


class DocumentHandlers:
    """Handlers for the Documents service. Each takes the service through which it makes calls."""

    def __init__(
        self,
        access: SystemAccess,
        merged: Documents,
        workers: Workers,
        tasks: Tasks,
        reports: ReportIndex,
        readers: CheckedReaders,
    ) -> None:
        self._reports = reports
        self._readers = readers
        self._access = access
        self._merged = merged
        self.workers = workers
        self._tasks = tasks
        self._editor: DocumentEditor | None = None

    def config_apply(
        self,
        rpc: object,
        request: t.ConfigApplyRequest,
        caller: CallContext,
        reply: Reply[t.ConfigApplyResponse],
    ) -> None:
        """Make the keys under a prefix match a document, or apply a patch to them."""
        self._tasks.start(self._run(lambda editor: editor.apply(rpc, request, caller)), reply)

    def change(
        self,
        rpc: object,
        request: t.ChangeRequest,
        caller: CallContext,
        reply: Reply[t.ChangeResponse],
    ) -> None:
        """Plan, check and commit a change."""
        self._tasks.start(self._run(lambda editor: editor.change(rpc, request, caller)), reply)

    async def objections(
        self, rpc: object, batch: t.BatchRequest, caller: CallContext, identity: Identity
    ) -> list[t.Notice]:
        """Check a rollout's writes against the readers and the routes."""
        return await self._run(lambda editor: editor.objections(rpc, batch, caller, identity))

    def stored_text(
        self,
        rpc: object,
        text_format: str,
        request: t.PrefixStateRequest,
        caller: CallContext,
        reply: Reply[StoredText],
    ) -> None:
        """Read a prefix as text in which secrets are masked."""
        work = self._run(lambda editor: editor.read(rpc, request.prefix, text_format, caller))
        self._tasks.start(work, reply)

    async def _run[T](self, work: Callable[[DocumentEditor], Awaitable[T]]) -> T:
        editor = self._editor
        if editor is None:
            # On the thread, because the import would stall the event loop.
            (editor,) = await self.workers.advance("", [lambda _: self._load()])
        return await work(editor)

    def _load(self) -> DocumentEditor:
        # This runs on the thread, where the import does not stall the event loop.
        from kvstore.member.rpc.documents.editor import DocumentEditor  # noqa: PLC0415

        self._editor = self._editor or DocumentEditor(
            self._access, self._merged, self.workers, self._reports, self._readers
        )
        return self._editor
