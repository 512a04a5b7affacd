"""Chaos test of the gateway while backends, gateways and store members are killed.

See ``python -m tests.chaos.gateways --help``. Clients call a service through two gateways.
Processes are killed, paused and restarted at random, sometimes the whole store. Every failed call
must have a cause that the gateway's docs allow. Members are also frozen and partitioned while a
route keeps changing, to check that gateways stay current.

================  =================================================================================
``backend.py``    a backend that records the requests it receives
``load.py``       the clients
``world.py``      the processes and their faults
``outcomes.py``   the checker for call outcomes
``freshness.py``  the changing route, and the check that it takes effect
``planted.py``    bugs that the freshness check must detect
================  =================================================================================
"""
