"""The synchronous high-level client."""

import inspect
import os
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

from kvstore.client.browse import (
    Children,
    KeyVersion,
    Revisions,
    read_history,
    read_revisions,
)
from kvstore.client.kv import KeyOperations
from kvstore.client.lease import TTL_SECONDS, BaseLease, Lease
from kvstore.client.models import Change, Item, Pages, Resynced, TxnResult, range_of
from kvstore.client.search import SearchResults
from kvstore.client.suggestions import missing_attribute
from kvstore.client.transport.attribution import attributed, checked
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import BlockingIterator, BlockingScope, run
from kvstore.client.watch.status import OnStatus
from kvstore.types import (
    DEFAULT_STEPS,
    ChangeResponse,
    Compare,
    ConfigApplyResponse,
    RequestOp,
    SearchPlace,
)
lazy from kvstore.client.discovery.registry import Details, Instance, Registration, instances
lazy from kvstore.client.documents import apply_document
lazy from kvstore.client.prefix_history import (
    PrefixChange,
    PrefixState,
    logged,
    promote_request,
    read_prefix_history,
    read_state,
    revert_request,
    rollout_settings,
    send_change,
    undo_request,
)
lazy from kvstore.client.recipes.barrier import Barrier, DoubleBarrier, wait_lifted
lazy from kvstore.client.recipes.lock import BaseLock, Leadership, Lock
lazy from kvstore.client.recipes.mirror import Mirror, OnChange
lazy from kvstore.client.recipes.queue import Task, once, push
lazy from kvstore.client.settings.live import LiveSettings
lazy from kvstore.client.watch.changes import Changes

type OnLost = Callable[[], object] | None


class Items(Pages, BlockingIterator[Item]):
    """An iterator over the items under a prefix."""


class Store(BlockingScope):
    """A thread-safe client for a cluster. Create one with ``connect``.

    Keys and values may be ``bytes`` or ``str``; strings are encoded as UTF-8.

    Every method raises ``KvError`` if the server returns an error, and ``UnreachableError`` if no
    endpoint can be reached. Reads are retried automatically. A write is retried only if it cannot
    have been applied; if that is uncertain, it raises ``UnknownOutcomeError``.

    Writes take a ``message`` that explains why the change was made. ``history`` returns it.
    """

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._keys = KeyOperations(transport)

    # Type checkers accept any attribute of a class whose __getattr__ they see.
    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> object:
            raise missing_attribute(self, name)

    @property
    def transport(self) -> Transport:
        """The transport that sends this store's requests."""
        return self._transport

    async def _begin(self) -> None:
        """Do nothing: connections are opened on demand."""

    async def _end(self, error: BaseException | None) -> None:
        del error
        self.close()

    def close(self) -> None:
        """Close the pooled connections. Watches keep running, and a later request reconnects."""
        self._transport.close()

    def get(self, key: Data, *, revision: int = 0) -> Item | None:
        """Return the item stored under a key, or None if the key does not exist.

        Args:
            key: The key to read.
            revision: Read at this revision instead of the latest.
        """
        return run(self._keys.get(key, revision))

    def put(
        self,
        key: Data,
        value: Data,
        *,
        if_revision: int | None = None,
        lease: BaseLease | None = None,
        ttl: int | None = None,
        message: str = "",
        force: bool = False,
    ) -> int:
        """Write a key and return the revision of the write.

        Args:
            key: The key to write.
            value: The new value.
            if_revision: Write only if the key was last modified at this revision. Use 0 to write
                only if the key does not exist.
            lease: Attach the key to this lease, so that it is deleted when the lease ends.
            ttl: Delete the key after this many seconds, unless it is written again.
            message: The reason for the change.
            force: Skip the checks of the key's type and of its readers.

        Raises:
            ConflictError: ``if_revision`` does not match. The error's ``item`` is the current item.
            LeaseLostError: The lease may have expired.
        """
        with checked(message, force=force):
            return run(self._keys.put(key, value, if_revision, lease, ttl))

    def delete(
        self, key: Data, *, if_revision: int | None = None, message: str = "", force: bool = False
    ) -> bool:
        """Delete a key and return whether it existed.

        Args:
            key: The key to delete.
            if_revision: Delete only if the key was last modified at this revision.
            message: The reason for the change.
            force: Skip the check of the key's readers, and do not mark a layer as empty.

        Raises:
            ConflictError: ``if_revision`` does not match.
        """
        with checked(message, force=force):
            return run(self._keys.delete(key, if_revision))

    def delete_prefix(
        self, prefix: Data, *, all_keys: bool = False, force: bool = False, message: str = ""
    ) -> int:
        """Delete all keys under a prefix and return how many were deleted.

        Args:
            prefix: The literal prefix. End a folder's name with a slash.
            all_keys: Delete all keys. The prefix must then be empty.
            force: Also delete a folder's neighbors, such as ``shop-admin/`` for ``shop``, and
                routes that protect a service.
            message: The reason for the change.

        Raises:
            ValueError: The prefix is empty without ``all_keys``.
            KvError: The prefix covers a neighbor, without ``force``. Nothing was deleted.
        """
        with attributed(message):
            return run(self._keys.delete_prefix(prefix, all_keys=all_keys, force=force))

    def update(
        self, key: Data, change: Callable[[Item | None], Data], *, message: str = ""
    ) -> Item:
        """Atomically update a value with a function, and return the new item.

        Args:
            key: The key to update.
            change: Takes the current item (None if the key does not exist) and returns the new
                value. It is called again after a concurrent write, so avoid side effects.
            message: The reason for the change.
        """
        with checked(message, force=False):
            return run(self._keys.update(key, change))

    def add(self, key: Data, amount: int = 1, *, message: str = "") -> int:
        """Atomically add to an integer value and return the result. A missing key counts as 0."""
        with checked(message, force=False):
            return run(self._keys.add(key, amount))

    def txn(
        self,
        *,
        when: Sequence[Compare] = (),
        then: Sequence[RequestOp] = (),
        otherwise: Sequence[RequestOp] = (),
        force: bool = False,
        message: str = "",
    ) -> TxnResult:
        """Run a transaction atomically. The result is truthy if all conditions held.

        Args:
            when: The conditions, such as ``op.at_revision(key, revision)``.
            then: The operations to run if all conditions hold, such as ``op.put(key, value)``.
            otherwise: The operations to run if any condition fails.
            force: Write exactly these operations, without the checks of a change.
            message: The reason for the change.

        Examples:
            >>> db.txn(when=[op.missing("owner")], then=[op.put("owner", "job-1")]).succeeded
            True
        """
        if not force:
            run(self._keys.check_txn(when, then, otherwise))
        with checked(message, force=force):
            return run(self._keys.txn(when, then, otherwise))

    def children(self, prefix: Data = "", *, separator: Data = "/", revision: int = 0) -> Children:
        """Iterate over one level of keys under a prefix, like a directory listing.

        Args:
            prefix: The prefix to list. Defaults to all keys.
            separator: The delimiter between levels.
            revision: List at this revision instead of the latest.
        """
        return Children(self._transport, prefix, separator, revision)

    def search(
        self,
        text: Data,
        prefix: Data = "",
        *,
        place: SearchPlace = SearchPlace.ANYWHERE,
        ignore_case: bool = False,
        limit: int = 0,
        revision: int = 0,
        reveal: bool = False,
    ) -> SearchResults:
        """Search keys and values for a substring, streaming the results from the server.

        Args:
            text: The substring to find.
            prefix: Search only under this prefix.
            place: Whether to search keys, values or both.
            ignore_case: Match case-insensitively.
            limit: The maximum number of results; 0 means 1,000. The iterator's ``more``
                attribute reports whether the limit cut the results short.
            revision: Search at this revision instead of the latest.
            reveal: Search secret values too.
        """
        return SearchResults(
            self._transport,
            text,
            prefix,
            place=place,
            ignore_case=ignore_case,
            limit=limit,
            revision=revision,
            reveal=reveal,
        )

    def history(self, key: Data, *, reveal: bool = False) -> list[KeyVersion]:
        """Return the versions of a key that are uncompacted or retained, oldest first.

        Args:
            key: The key to read.
            reveal: Return secret values instead of masking them.
        """
        return run(read_history(self._transport, key, reveal=reveal))

    def prefix_history(
        self, prefix: Data, *, limit: int = 0, reveal: bool = False, author: str | None = None
    ) -> list[PrefixChange]:
        """Return the changes under a prefix that are uncompacted or retained, oldest first.

        Args:
            prefix: The prefix to read.
            limit: Return only this many of the latest changes; 0 for all.
            reveal: Return secret values instead of masking them.
            author: Return only this user's changes.
        """
        return run(
            read_prefix_history(self._transport, prefix, limit, reveal=reveal, author=author)
        )

    def state_at(self, prefix: Data, at: int | datetime, *, reveal: bool = False) -> PrefixState:
        """Return the keys that a prefix had, even after compaction if a policy retains them.

        Args:
            prefix: The prefix to read.
            at: A revision, or a timezone-aware time.
            reveal: Return secret values instead of masking them.

        Raises:
            KvError: ``OUT_OF_RANGE`` if the retained history does not cover all keys.
        """
        return logged(run(read_state(self._transport, prefix, at, reveal=reveal)))

    def revert(
        self,
        prefix: Data,
        to: int | datetime,
        *,
        message: str = "",
        all_keys: bool = False,
        force: bool = False,
    ) -> int:
        """Restore the keys that a prefix had in one transaction, and return its revision.

        Keys that were created since are deleted. Keys that appeared or disappeared with a lease are
        skipped.

        Args:
            prefix: The folder to restore.
            to: A revision, or a timezone-aware time.
            message: The reason for the change.
            all_keys: Restore all keys. The prefix must then be empty.
            force: Revert even if that breaks a reader, or a schema's rules that span keys.

        Raises:
            KvError: The retained history does not cover all keys, the prefix had none, a rollout
                is in progress, or readers could not read the result. Nothing was written.
        """
        request = revert_request(prefix, to, all_keys=all_keys, force=force)
        with attributed(message):
            return run(send_change(self._transport, request)).revision

    def undo(
        self, prefix: Data, *, message: str = "", dry_run: bool = False, force: bool = False
    ) -> ChangeResponse:
        """Undo the last change under a prefix in a new revision, and return the changes.

        Args:
            prefix: A folder, or one key.
            message: The reason for the change.
            dry_run: Only check the change.
            force: Undo it even if that breaks a reader.

        Raises:
            KvError: No change is known, the last one also changed other keys or a secret with
                its own policy, or a rollout is in progress. Nothing was written.
        """
        request = undo_request(prefix, dry_run=dry_run, force=force)
        with attributed(message):
            return run(send_change(self._transport, request))

    def promote(
        self,
        source: Data,
        target: Data,
        *,
        allow_missing: Sequence[Data] = (),
        revision: int = 0,
        message: str = "",
        dry_run: bool = False,
        force: bool = False,
        unmask: bool = False,
    ) -> ChangeResponse:
        """Give one environment the configuration of another, and return the changes.

        The target's other keys are deleted. Masked keys and emergency fixes stay as they are, and
        the layers of secrets and own values are never copied.

        Args:
            source: The folder to promote, such as ``config/shop-staging/``, or a defined service.
            target: The folder to change, such as ``config/shop/``, or a defined service.
            allow_missing: The source's secrets and own values that the target does not need.
            revision: Promote the source as it was at this revision, such as that of a dry run.
            message: The reason for the change.
            dry_run: Only check the change.
            force: Promote even if that breaks a reader, or undoes an emergency fix.
            unmask: Let a secret get a key that no policy masks.

        Raises:
            KvError: The target lacks one of the source's secrets or own values, or a check
                rejects the change. Nothing was written.
        """
        flags = {"dry_run": dry_run, "force": force, "unmask": unmask}
        request = promote_request(source, target, allow_missing, revision, **flags)
        with attributed(message):
            return run(send_change(self._transport, request))

    def apply(
        self,
        prefix: Data,
        document: Mapping[str, Any] | Data,
        *,
        format: str = "yaml",  # noqa: A002  # matches REST
        profile: str = "",
        patch: bool = False,
        dry_run: bool = False,
        if_match: str = "",
        steps: Sequence[str] = (),
        bake: float = 60.0,
        message: str = "",
        prune: bool | None = None,
        force: bool = False,
        unmask: bool = False,
    ) -> ConfigApplyResponse:
        """Make the keys under a prefix match a document in one revision, and return the changes.

        Keys that the document lacks are deleted, except secrets that have their own policy.
        Warnings are returned, and also logged.

        Args:
            prefix: The prefix of the document's keys.
            document: A mapping, or the content of a file.
            format: ``yaml``, ``json``, ``toml``, ``env``, ``dotenv``, ``properties`` or ``ini``.
            profile: The Spring profile to read from a file with several documents.
            patch: Treat the document as a JSON Merge Patch: other keys stay, and None deletes one.
            dry_run: Only check the write.
            if_match: Write only if the keys are unchanged since the result with this ``etag``.
            steps: Start a rollout with these counts or percentages of instances instead.
            bake: The seconds for which the instances of each step must stay alive.
            message: The reason for the change.
            prune: If True, delete the keys that the document lacks even if they are more than half
                of the stored ones. If False, keep them.
            force: Write the document even if that breaks a reader, or undoes changes that are
                newer than an export's stamp.
            unmask: Write it even if a secret gets a key that no policy masks.

        Raises:
            KvError: The document is invalid, violates a policy, or ``if_match`` is stale.
        """
        with attributed(message):
            return run(
                apply_document(
                    self._transport,
                    prefix,
                    document,
                    file_format=format,
                    profile=profile,
                    patch=patch,
                    dry_run=dry_run,
                    if_match=if_match,
                    steps=steps,
                    bake=bake,
                    prune=prune,
                    force=force,
                    unmask=unmask,
                )
            )

    def start_revert(
        self,
        prefix: Data,
        to: int | datetime,
        *,
        steps: Sequence[str] = DEFAULT_STEPS,
        bake: float = 60.0,
        no_health: bool = False,
        ignore: Sequence[str] = (),
        require_traffic: bool = False,
        message: str = "",
        force: bool = False,
    ) -> str | None:
        """Start a revert as a rollout that the leader drives, and return its ID.

        The result is None if there is nothing to change. Errors are as for ``revert``.

        Args:
            prefix: The prefix to restore.
            to: A revision, or a timezone-aware time.
            steps: Counts or percentages of instances.
            bake: The seconds for which the instances of each step must stay alive.
            no_health: Do not judge canaries by their health checks, readiness or traffic.
            ignore: The signals not to judge by: ``errors``, ``rejections`` or ``latency``.
            require_traffic: Roll back if a step has too little traffic to judge its canaries.
            message: The reason for the change.
            force: As for ``revert``.
        """
        request = revert_request(prefix, to, all_keys=False, force=force)
        request.rollout = rollout_settings(
            steps, bake, ignore, no_health=no_health, require_traffic=require_traffic
        )
        with attributed(message):
            return run(send_change(self._transport, request)).rollout or None

    def revisions(self, time: datetime | None = None) -> Revisions:
        """Return the current revision and the oldest readable one.

        Args:
            time: A timezone-aware time. If given, the result's ``at_time`` is the revision that
                was current then.
        """
        return run(read_revisions(self._transport, time))

    def items(self, prefix: Data = "", *, revision: int = 0) -> Items:
        """Iterate over the items under a prefix in key order, all from a single revision.

        Items are fetched in pages. The iterator's ``revision`` and ``cluster_id`` are set once the
        first page has been read.
        """
        return Items(self._transport, *range_of(prefix), revision)

    @overload
    def watch(
        self,
        prefix: Data = "",
        *,
        after: int | None = None,
        resync: Literal[False] = False,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> Changes[Change]: ...
    @overload
    def watch(
        self,
        prefix: Data = "",
        *,
        after: int | None = None,
        resync: Literal[True],
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> Changes[Change | Resynced]: ...
    def watch(
        self,
        prefix: Data = "",
        *,
        after: int | None = None,
        resync: bool = False,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> Changes[Change] | Changes[Change | Resynced]:
        """Watch the keys under a prefix, yielding each change once, in revision order.

        The watch resumes after member failures, proxy restarts and token expiry.

        Args:
            prefix: The prefix to watch. Defaults to all keys.
            after: Start after this revision, which the cluster must have reached. By default,
                the watch starts with the next change.
            resync: Yield ``Resynced`` instead of raising if changes were compacted or the
                cluster was replaced.
            cluster_id: The ID of the cluster that ``after`` came from, if known.
            on_status: Called with the error when the watch goes stale, and with None when it
                resumes. By default, both events are logged.

        Raises:
            WatchCanceledError: Changes were compacted, and ``resync`` is not set.
            ClusterChangedError: The cluster was replaced or restored, and ``resync`` is not set.

        Examples:
            >>> with db.watch("config/shop/") as changes:
            ...     for change in changes:
            ...         print(change.key, change.item)
        """
        start, end = range_of(prefix)
        return Changes[Change](
            self._transport,
            start,
            end,
            after=after,
            resync=resync,
            cluster_id=cluster_id,
            on_status=on_status,
        ).opened()

    def watch_key(
        self,
        key: Data,
        *,
        after: int | None = None,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> Changes[Change]:
        """Watch a single key. The other arguments are the same as for ``watch``."""
        name = as_bytes("key", key)
        return Changes[Change](
            self._transport, name, b"", after=after, cluster_id=cluster_id, on_status=on_status
        ).opened()

    def mirror(
        self,
        prefix: Data = "",
        *,
        file: str | os.PathLike[str] | None = None,
        on_change: OnChange | None = None,
        on_status: OnStatus | None = None,
    ) -> Mirror:
        """Return a read-only mapping of the keys under a prefix that stays up to date.

        Args:
            prefix: The prefix to mirror. Defaults to all keys.
            file: A cache file that lets the program start while the cluster is unreachable.
            on_change: Called from a background thread after each change is applied.
            on_status: Called with the error when the mirror goes stale, and with None when it
                resumes.
        """
        start, end = range_of(prefix)
        return Mirror(
            self._transport, start, end, file=file, on_change=on_change, on_status=on_status
        ).opened()

    def settings[T](
        self,
        model: type[T],
        *prefixes: Data,
        optional: Sequence[Data] = (),
        instance: str | None = None,
        ttl: int = TTL_SECONDS,
        on_change: Callable[[T], object] | None = None,
        on_status: OnStatus | None = None,
        cache: str | os.PathLike[str] | None = None,
        service: str = "",
        host: str | None = None,
    ) -> LiveSettings[T]:
        """Return typed settings that are built from layered prefixes and stay up to date.

        An invalid change is rejected, and the last good value stays in effect.

        Args:
            model: A pydantic model, a dataclass or a ``msgspec.Struct``. The key ``db/port`` sets
                the field ``db.port``.
            prefixes: The layers. Later ones override earlier ones, field by field. Without any,
                they are those in the definition of ``service``.
            optional: The prefixes that may have no keys. Every other one must have some.
            instance: A name that is unique among running processes. With it, this process reports
                each result and takes part in rollouts.
            ttl: Seconds until the report disappears if this process dies.
            on_change: Called from a background thread with each new value, before it becomes
                ``value``. If it raises, the change is rejected. It is not called for the first.
            on_status: Called with the error when the settings go stale, and with None when they
                resume.
            cache: A file for the last accepted values. The settings start from it if the cluster
                is unavailable or its values do not fit the model, but not if access is denied.
            service: The service that this process is an instance of. Rollouts judge its health and
                traffic by its registration; write ``SERVICE/INSTANCE`` if that has another name.
            host: Replaces ``{host}`` in the definition's layers. Defaults to this machine's name.

        Raises:
            SettingsError: A layer has no keys or the values do not fit the model, and the cache
                has no values that do.
            KvError: The service has no definition, or the keys cannot be read.

        Examples:
            >>> with db.settings(Shop, service="shop") as settings:
            ...     print(settings.value.limits.rps)
        """
        return LiveSettings(
            self._transport,
            model,
            prefixes,
            instance=instance,
            ttl=ttl,
            on_change=on_change,
            on_status=on_status,
            cache=cache,
            service=service,
            optional=optional,
            host=host,
        ).opened()

    def lease(self, ttl: int = TTL_SECONDS, *, on_lost: OnLost = None) -> Lease:
        """Return a lease that is renewed automatically inside its ``with`` block.

        Args:
            ttl: Seconds until the lease's keys are deleted if this process dies.
            on_lost: Called once, from a background thread, if the lease may have expired.

        Examples:
            >>> with db.lease(ttl=10) as lease:
            ...     db.put("workers/1", "busy", lease=lease)
        """
        return Lease(self._transport, ttl, on_lost)

    def lock(
        self,
        name: Data,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        shared: bool = False,
        on_lost: OnLost = None,
    ) -> Lock:
        """Return a distributed lock, acquired on entering its ``with`` block.

        Args:
            name: The lock name. Names must not nest: do not use both ``a`` and ``a/b``.
            ttl: Seconds until the lock is released if this process dies.
            timeout: The maximum time to wait in seconds, or None to wait indefinitely.
            shared: Acquire a shared (read) lock, which excludes only exclusive holders.
            on_lost: Called once, from a background thread, if the lock may have been lost.

        Raises:
            NotAcquiredError: On entry, if the timeout expires.
            LeaseLostError: On exit, if the lock may have been lost while the block ran.

        Examples:
            >>> with db.lock("migration", timeout=30) as lock:
            ...     db.txn(when=[lock.held()], then=[op.put("schema", "2")])
        """
        return Lock(self._transport, name, ttl=ttl, timeout=timeout, shared=shared, on_lost=on_lost)

    def elect(
        self,
        name: Data,
        value: Data,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        on_lost: OnLost = None,
    ) -> Leadership:
        """Campaign in an election. The ``with`` block runs while this process is the leader.

        Other clients read ``value`` with ``leader``. The remaining arguments and the errors are the
        same as for ``lock``. A lock and an election with the same name share one queue.
        """
        return Leadership(
            self._transport, name, value=value, ttl=ttl, timeout=timeout, on_lost=on_lost
        )

    def leader(self, name: Data) -> Item | None:
        """Return the item that holds the leader's value, or None if there is no leader."""
        return run(self._keys.leader(name))

    def barrier(self, name: Data, *, ttl: int = TTL_SECONDS, on_lost: OnLost = None) -> Barrier:
        """Return a barrier that blocks ``wait_barrier`` callers while its ``with`` block runs.

        Args:
            name: The barrier name. With several holders, it is lifted when the last one exits.
            ttl: Seconds until the barrier is lifted if this process dies.
            on_lost: Called once, from a background thread, if the barrier may have been lifted.

        Raises:
            LeaseLostError: On exit, if the barrier may have been lifted while the block ran.
        """
        return Barrier(self._transport, name, ttl=ttl, on_lost=on_lost)

    def wait_barrier(self, name: Data, *, timeout: float | None = None) -> None:
        """Wait until a barrier has no holders.

        Args:
            name: The barrier name.
            timeout: The maximum time to wait in seconds, or None to wait indefinitely.

        Raises:
            NotAcquiredError: The timeout expired.
        """
        run(wait_lifted(self._transport, name, timeout))

    def double_barrier(
        self,
        name: Data,
        count: int,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        on_lost: OnLost = None,
    ) -> DoubleBarrier:
        """Return a barrier that ``count`` participants enter and leave together.

        Entering the ``with`` block waits until all participants have arrived, and leaving it
        waits until all have finished. A participant that dies counts as finished.

        Args:
            name: The barrier name. It can be reused for later rounds.
            count: The number of participants, at most 128.
            ttl: Seconds until this participant is removed if its process dies.
            timeout: The maximum time to wait on entry in seconds, or None to wait indefinitely.
            on_lost: Called once, from a background thread, if the lease may have expired.

        Raises:
            NotAcquiredError: On entry, if the timeout expires.
            LeaseLostError: On exit, if the others may not have waited for this participant.
        """
        return DoubleBarrier(
            self._transport, name, count, ttl=ttl, timeout=timeout, on_lost=on_lost
        )

    def once(
        self, name: Data, work: Callable[[BaseLock], object], *, ttl: int = TTL_SECONDS
    ) -> bool:
        """Call ``work`` unless some client has completed it, and return whether it ran here.

        Args:
            name: The key that marks the work as done. Delete it to run the work again.
            work: Called with the lock that it runs under. If it raises, it is not marked as done.
            ttl: Seconds until another client can take over if this process dies.

        Raises:
            LeaseLostError: The lock may have been lost, so the work may run again.
        """
        if inspect.iscoroutinefunction(work):
            raise TypeError("work must not be a coroutine function; use aconnect() for async work")

        async def call(lock: BaseLock) -> object:
            return work(lock)

        return run(once(self._transport, name, call, ttl))

    def push(self, queue: Data, value: Data, *, message: str = "") -> None:
        """Append a task to a queue."""
        with attributed(message):
            run(push(self._transport, queue, value))

    def take(
        self,
        queue: Data,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        on_lost: OnLost = None,
    ) -> Task:
        """Claim the oldest unclaimed task in a queue for the duration of a ``with`` block.

        The task is removed when the block exits normally. If the block raises or the process
        dies, another worker gets the task, so **a task may run more than once**.

        Args:
            queue: The queue name.
            ttl: Seconds until another worker can claim the task if this process dies.
            timeout: The maximum time to wait in seconds, or None to wait indefinitely.
            on_lost: Called once, from a background thread, if the claim may have been lost.

        Raises:
            NoTaskError: On entry, if the timeout expires.
            LeaseLostError: On exit, if the claim may have been lost while the block ran.
        """
        return Task(self._transport, queue, ttl=ttl, timeout=timeout, on_lost=on_lost)

    def register(
        self,
        service: str,
        address: str,
        *,
        instance: str | None = None,
        ttl: int = TTL_SECONDS,
        on_lost: OnLost = None,
        **details: Unpack[Details],
    ) -> Registration:
        """Register a service instance for the duration of a ``with`` block.

        Args:
            service: The service name.
            address: The address of this instance, such as ``10.0.0.7:8080``.
            instance: The instance name. Defaults to the host and port of ``address``.
            ttl: Seconds until the instance is deregistered if this process dies.
            on_lost: Called from a background thread whenever the registration may have expired.
                The instance is registered again automatically.
            details: Optional ``Instance`` fields: ``weight``, ``zone``, ``version``, ``tags``,
                ``protocol``, ``health``, ``metadata`` and ``draining``.
        """
        return Registration(
            self._transport,
            service,
            address,
            instance=instance,
            ttl=ttl,
            on_lost=on_lost,
            **details,
        )

    def instances(self, service: str, *, passing: bool = False) -> list[Instance]:
        """Return the registered instances of a service, sorted by name.

        With ``passing``, return only those that may receive traffic, as DNS does.
        """
        return run(instances(self._transport, service, passing=passing))
