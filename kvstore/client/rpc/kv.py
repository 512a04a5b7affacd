"""The KV and Watch services."""

from collections.abc import Sequence

import kvstore.types as t
from kvstore.client.base import ClientMethods, record
from kvstore.client.rpc.watch import Watch
from kvstore.client.transport.json_codec import Data
from kvstore.client.watch.status import IDLE_SECONDS, OnStatus
from kvstore.types import calls


class KvMethods(ClientMethods):
    """Key-value and watch methods."""

    def get(
        self,
        key: Data,
        range_end: Data = b"",
        *,
        limit: int = 0,
        revision: int = 0,
        sort_order: t.SortOrder = t.SortOrder.NONE,
        sort_target: t.SortTarget = t.SortTarget.KEY,
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool = False,
    ) -> t.RangeResponse:
        """Read a key or a range of keys."""
        request = record(
            t.RangeRequest,
            key=key,
            range_end=range_end,
            limit=limit,
            revision=revision,
            sort_order=sort_order,
            sort_target=sort_target,
            serializable=serializable,
            keys_only=keys_only,
            count_only=count_only,
        )
        return self.call(calls.RANGE, request)

    def put(
        self,
        key: Data,
        value: Data,
        *,
        lease: int = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
    ) -> t.PutResponse:
        """Write a key."""
        request = record(
            t.PutRequest,
            key=key,
            value=value,
            lease=lease,
            prev_kv=prev_kv,
            ignore_value=ignore_value,
            ignore_lease=ignore_lease,
        )
        return self.call(calls.PUT, request)

    def delete(
        self, key: Data, range_end: Data = b"", *, prev_kv: bool = False
    ) -> t.DeleteRangeResponse:
        """Delete a key or a range of keys."""
        request = record(t.DeleteRangeRequest, key=key, range_end=range_end, prev_kv=prev_kv)
        return self.call(calls.DELETE_RANGE, request)

    def txn(
        self,
        compare: list[t.Compare],
        success: list[t.RequestOp],
        failure: list[t.RequestOp] | None = None,
    ) -> t.TxnResponse:
        """Run ``success`` if all comparisons hold, and ``failure`` otherwise, atomically."""
        request = t.TxnRequest(compare=compare, success=success, failure=failure or [])
        return self.call(calls.TXN, request)

    def compact(self, revision: int, *, physical: bool = False) -> t.CompactionResponse:
        """Discard the history before a revision."""
        return self.call(calls.COMPACT, t.CompactionRequest(revision=revision, physical=physical))

    def watch(
        self,
        key: Data,
        range_end: Data = b"",
        *,
        start_revision: int = 0,
        prev_kv: bool = False,
        progress_notify: bool = False,
        filters: Sequence[t.FilterType] = (),
        idle_seconds: float = IDLE_SECONDS,
        reports_idle: bool = False,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> Watch:
        """Watch a key or a range. The watch is established before this method returns.

        Pass ``cluster_id`` to resume from a revision of that cluster: the watch then raises
        ``ClusterChangedError`` unless the same cluster has reached ``start_revision - 1``. See
        ``Store.watch`` for ``on_status``.

        With ``reports_idle``, the watch yields an empty response after each ``idle_seconds`` of
        silence, so that the caller can save its ``next_revision``.
        """
        request = record(
            t.WatchCreateRequest,
            key=key,
            range_end=range_end,
            start_revision=start_revision,
            progress_notify=progress_notify,
            prev_kv=prev_kv,
            filters=list(filters),
        )
        return Watch(
            self.transport,
            request,
            idle_seconds=idle_seconds,
            reports_idle=reports_idle,
            cluster_id=cluster_id,
            on_status=on_status,
        )
