"""Periodic renewals share their quorum rounds."""

import asyncio

from kvstore.member.rpc.renewal_batches import BATCH_MAX, BATCH_SECONDS, RenewalBatches
from tests.support.virtual_loop import run_virtual


def test_periodic_renewals_start_together_but_a_lone_one_immediately():
    async def run(loop):
        batches, started = RenewalBatches(), list[None]()
        for _ in range(3):
            batches.add(started.append)
        assert len(started) == 1
        await asyncio.sleep(BATCH_SECONDS * 1.1)
        assert len(started) == 3
        for _ in range(BATCH_MAX):
            batches.add(started.append)
        assert len(started) == 3 + BATCH_MAX
        await asyncio.sleep(2 * BATCH_SECONDS)
        batches.add(started.append)
        assert len(started) == 4 + BATCH_MAX

    run_virtual(run, 10.0)
