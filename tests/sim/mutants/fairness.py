"""Bugs in fair scheduling."""

from math import inf

from kvstore.member.rpc.fairness.fair_queue import FairQueue, Job, Share
from tests.sim.mutants.planting import Original, mutant


@mutant("fairness", FairQueue.resize, "fairness")
def noisy_client_fills_the_log(original: Original, self: FairQueue, _window: float) -> None:
    """Calls start in arrival order however many are in flight, as in etcd."""
    original(self, inf)


@mutant("fairness", FairQueue.enqueue, "fairness")
def queue_reorders_a_client(original: Original, self: FairQueue, share: Share, job: Job) -> None:
    """A client's newest waiting call starts first."""
    original(self, share, job)
    share.waiting.rotate()
