"""Imitates servers that have no batched writes."""

from __future__ import annotations

from kvstore.types import TxnRequest, calls


def without_batches(monkeypatch):
    """Limit plans to ordinary transactions, as etcd and 0.4.0 do."""

    def write_txn(transport, batch):
        return transport.invoke(calls.TXN, TxnRequest(batch.compare, batch.success))

    monkeypatch.setattr("kvstore.tools.gitops.plan_writer.write_batch", write_txn)
