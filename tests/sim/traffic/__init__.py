"""The traffic simulation: how often the verdict on one service is right.

The driver, the gateways' dispatchers and the member's sums are production code. Unlike the fleet
simulation, it models the store and the supervisors, so that thousands of seeds are affordable. Run
it with ``python -m tests.sim.traffic``.
"""
