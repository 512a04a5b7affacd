"""The fleet simulation: rollouts to modeled programs under modeled traffic, in virtual time.

Members, drivers, turns, configuration feeds, supervisors and the gateways' dispatchers are the
production code. Run it with ``python -m tests.sim.fleet``.
"""
