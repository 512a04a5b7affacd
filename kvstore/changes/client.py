"""Makes a change from a command: in a member if it can, or else with the same engine here."""

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.client.lowlevel import has_message, is_emergency, is_unknown_call, run
from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.prefixes import GATEWAYS, prefix_end
from kvstore.util.quoting import escape_bytes, escape_text
lazy from kvstore.changes import engine, writer
lazy from kvstore.changes.consequences.reader import Reader
lazy from kvstore.changes.errors import is_too_large
lazy from kvstore.changes.permissions import forbidden_keys
lazy from kvstore.changes.plan import Plan
lazy from kvstore.changes.policies import Policies
lazy from kvstore.changes.rollouts import PrefixActivity
lazy from kvstore.changes.send import Send, send_batch
lazy from kvstore.documents.planning.changes import always_false
lazy from kvstore.routes.kept_routes import KeptRoutes
lazy from kvstore.schemas.missing import removal_advice

if TYPE_CHECKING:
    from kvstore.changes.consequences import KeyChanges
    from kvstore.client.lowlevel import Transport
    from kvstore.types.rows import Rpc

type Retry = Callable[[Callable[[], Any]], Any]
type Progress = Callable[[int, int], None]

VIOLATIONS_SHOWN_MAX: Final = 100


class RejectedError(KvError):
    """A change was rejected, and nothing was written.

    Attributes:
        response: The plan and its notices, as far as they were known.
    """

    def __init__(self, rejection: t.Rejection, response: t.ChangeResponse) -> None:
        super().__init__(
            Code(rejection.code), rejection.message, hint=rejection.hint, kind=rejection.kind
        )
        self.response = response


def run_change(
    transport: Transport,
    request: t.ChangeRequest,
    *,
    retry: Retry | None = None,
    progress: Progress | None = None,
    rollout_advice: str = "",
) -> t.ChangeResponse:
    """Make a change, or preview it. The response has the secret values.

    Args:
        transport: The caller's connection.
        request: The change.
        retry: Calls a function until a member responds. It is used where a repeat is harmless.
        progress: Receives the number of transactions that are done, and of all of them, if the
            change may take several. It is first called before any is written.
        rollout_advice: How to roll this change out, if a policy requires that.

    Raises:
        RejectedError: A check or the store rejected the change.
        ConfigError: The source is invalid.
        KvError: A call failed.
    """
    request = replace(request, reveal=True, returns_rejection=True)
    # A prefix that already matches its source stays as it is.
    past = request.revert
    converges = request.keys or request.promote or (past and not (past.undo or past.last))
    is_repeatable = request.dry_run or (converges and request.rollout is None)
    host = _host(transport, retry if is_repeatable else None, progress)
    response = run(change(host, request))
    if response.rejection is not None:
        rejection = response.rejection
        # An editor shows one line, and a put has the store's own error.
        if rejection.violations and not (request.document or request.batch):
            rejection = replace(rejection, message=_listed(rejection.violations, response))
        raise _error(rejection, response, rollout_advice)
    return response


def write_previewed(
    transport: Transport, preview: t.ChangeResponse, retry: Retry, progress: Progress
) -> int | None:
    """Write the keys or the promotion that a dry run has just checked, to avoid planning twice.

    Returns:
        The last revision, or None if the change needs ``run_change``: a member makes the change
        that it has planned atomic with its checks, and only the engine records other keys' types.

    Raises:
        KvError: A key has changed, or a call failed.
    """
    # The engine has no header if it runs in this process.
    if preview.header is not None or preview.hints:
        return None
    changes, is_split = Plan.of_response(preview).changes, preview.transactions > 1
    host = _host(transport, retry, progress if is_split else None)
    return run(writer.write_all(host, run(writer.split(host, changes)) if is_split else [changes]))


def _host(transport: Transport, retry: Retry | None, progress: Progress | None) -> ClientHost:
    async def send[RequestT: t.Record, ResponseT: t.Record](
        row: Rpc[RequestT, ResponseT], request: RequestT, /, *, idempotent: bool = False
    ) -> ResponseT:
        def call() -> ResponseT:
            return run(transport.invoke(row, request, idempotent=idempotent))

        response: ResponseT = retry(call) if retry else call()
        return response

    return ClientHost(send, progress, has_message=has_message(), is_emergency=is_emergency())


async def change(host: ClientHost, request: t.ChangeRequest) -> t.ChangeResponse:
    """Call the member's engine. Run it here if the server lacks it, or the change is too large."""
    # A member would plan these keys for seconds, only to find that they exceed a transaction.
    is_large = request.keys is not None and len(request.keys.keys) > t.BATCH_CHANGES_MAX
    try:
        # A restore of all keys writes around the busy ones, in as many transactions as that takes.
        if not (is_large or (request.all_keys and request.revert)):
            return await host.send(calls.CHANGE, request)
    except KvError as error:
        is_missing = is_unknown_call(error) and not ErrorKind.LEASE_NOT_FOUND.matches(error)
        if not (is_missing or (is_too_large(error) and request.document is None)):
            raise
        if request.batch and ErrorKind.RESPONSE_TOO_LARGE.matches(error):
            raise  # The batch may have been written.
    return await engine.run(host, request)


def _error(rejection: t.Rejection, response: t.ChangeResponse, rollout_advice: str) -> Exception:
    if rejection.is_invalid_source:
        return ConfigError(rejection.message)
    error = RejectedError(rejection, response)
    if rollout_advice and ErrorKind.ROLLOUT_REQUIRED.matches(error):
        try:
            keys = (change.key for change in response.changes)
            Policies(response.policies).check_direct(keys, rollout_advice)
        except KvError as advised:
            return RejectedError(
                t.Rejection(advised.code, advised.message, advised.hint, kind=advised.kind),
                response,
            )
    return error


def _listed(violations: Sequence[t.Violation], response: t.ChangeResponse) -> str:
    """Describe each violation on its own line."""
    lines = ["the changes violate a policy:"]
    for each in violations[:VIOLATIONS_SHOWN_MAX]:
        details = ": ".join(filter(None, (each.location, each.message)))
        lines.append(f"{escape_bytes(each.key)}: {escape_text(f'{details} ({each.rule})')}")
    if len(violations) >= VIOLATIONS_SHOWN_MAX:
        lines.append("and more")
    deleted = (change.key for change in response.changes if change.change == "deleted")
    return "\n  ".join(filter(None, [*lines, removal_advice(violations, deleted)]))


class ClientHost:
    """Implements ``Host`` with nothing but calls."""

    may_split = True
    arrival_revision = 0

    def __init__(
        self, send: Send, progress: Progress | None, *, has_message: bool, is_emergency: bool
    ) -> None:
        self.send = send
        self._progress = progress
        self.has_message = has_message
        self.is_emergency = is_emergency
        self.busy_key = b""
        self.kept_routes = KeptRoutes()

    def depend_only_on(self, _keys: Iterable[bytes], /) -> None:
        """Do nothing: only a plan's own conditions guard its write."""

    def depend_on_names(self, _prefix: bytes, _keys: Collection[bytes], /) -> bool:
        """Return False: only a member records reads."""
        return False

    async def is_settled(self) -> bool:
        """Return True: only a member records reads."""
        return True

    async def restart(self) -> None:
        """Do nothing."""

    async def forbidden(self, keys: Sequence[bytes]) -> set[bytes]:
        """Probe the write permissions."""
        return await forbidden_keys(self.send, keys)

    def may_read(self, _key: bytes, /) -> bool:
        """Return True: a command gets only the keys that it may read."""
        return True

    async def check_ownership(self, _writes: KeyChanges, /) -> None:
        """Do nothing: the member checks each transaction, including that of ``size_error``."""

    async def hidden_issuers(self) -> None:
        """Return None: only a member can read them."""

    async def releases(self) -> tuple[bool, dict[bytes, bytes]]:
        """Read the gateways' status keys. Only a member knows the releases of its peers."""
        return False, await Reader(self.send).under(GATEWAYS)

    async def size_error(self, batch: t.BatchRequest) -> KvError | None:
        """Send the batch with a condition that fails."""
        probe = replace(batch, compare=[always_false(batch.compare[0].key), *batch.compare[1:]])
        try:
            await send_batch(self.send, probe, idempotent=True)
        except KvError as error:
            if is_too_large(error):
                return error
            # The checks that follow name the keys, and give advice.
            if error.code not in (Code.INVALID_ARGUMENT, Code.FAILED_PRECONDITION):
                raise
        return None

    async def readers(self, prefix: bytes) -> Sequence[t.ConfigReader]:
        """List those that the caller may see. etcd has none."""
        request = t.ConfigReadersRequest(prefix, with_instances=True, checked=True)
        try:
            return (await self.send(calls.CONFIG_READERS, request, idempotent=True)).readers
        except KvError as error:
            if is_unknown_call(error) or ErrorKind.PERMISSION_DENIED.matches(error):
                return []
            raise

    async def first_keys(
        self, layer: bytes, count: int, part: tuple[bytes, bytes] | None = None
    ) -> t.RangeResponse:
        """Read as the caller."""
        return await self.send(
            calls.RANGE, t.RangeRequest(*(part or (layer, prefix_end(layer))), count)
        )

    async def file_layers(self, prefix: bytes) -> tuple[bytes, ...]:
        """Read the instances' reports."""
        return (await PrefixActivity.read(self.send, prefix)).file_layers

    async def instance_layers(self, prefix: bytes) -> Sequence[Sequence[bytes]]:
        """Read the instances' reports."""
        return (await PrefixActivity.read(self.send, prefix)).instance_layers

    async def has_merged_tag(self, _prefix: bytes, _tags: Sequence[str], /) -> bool:
        """Return False: only a member knows these tags."""
        return False

    async def read_unauthorized(self, _prefix: bytes, /) -> None:
        """Return None: a client has only the caller's permissions."""

    def adopt_stamp(self, _stamp: object, _prefix: bytes, /) -> bool:
        """Return False: only a member receives uploads."""
        return False

    def check_read(self, _keys: Sequence[t.PastKey], /) -> None:
        """Accept any number of keys."""

    def has_time(self) -> bool:
        """Return True: each call has its own timeout."""
        return True

    def progress(self, done: int, total: int) -> None:
        """Report the progress."""
        if self._progress is not None:
            self._progress(done, total)
