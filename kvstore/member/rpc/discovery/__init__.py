"""Service discovery: heartbeats, health results, lookups and drains.

Members never probe an instance, because they often cannot reach it. Gateways and registrants run
the same probe and store their results. ``statuses.py`` combines those into each instance's status,
by the rule in ``types/health_rule.py``. For example, an instance that passes its own check is
failing if two of three gateways fail it. ``summaries.py`` then gives each service one verdict,
which every screen and command shows.

An instance whose key expired may be *kept* in use, but one that deregistered may not. A watch shows
both as a deletion, so gateways, agents and ``render`` ask a member which it was, and share one
state machine (``client/discovery/kept.py``). Members note expiries and failed programs in memory as
they apply commands (``store/apply/expiries.py`` and ``failures.py``). A registrant that missed a
drain finds it in its key's history.
"""
