"""The checks that keep a user's routes, consumers and instances from affecting another team's.

The rules are in ``kvstore/routes/ownership/``. They need the gateway's parsers, so the state
machine does not apply them. The member that receives a write catches up, checks the write against
its own state, and then proposes it with the documents that it has read as conflict ranges. Claims
on an instance's address are ordered only within each member (``claims.py``).

``definitions.py`` has the rules for the definitions of services, which are checked in the same way.
"""
