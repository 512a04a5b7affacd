"""Leases: their replicated state, and the leader's expiry clock.

Members' clocks differ, so no member can end a lease by its own clock. ``lessor.py`` has the
replicated part: each lease's TTL and keys. Only the leader tracks deadlines (``clock.py``), and it
proposes an expiry as a command, which takes effect only in the term that proposed it.

Renewals are not replicated, so a new leader does not know when the last one arrived. After a leader
change, holders therefore get a full TTL and an election timeout to renew.
For example, a lease with a TTL of 10 s has 1 s left when the leader fails. With an election timeout
of 1 s, it ends 11 s after the next leader takes over, unless it is renewed. A long lease continues
from its last checkpoint instead. A leader that was only paused still knows the deadlines, and
postpones them by the pause.

``member/node/lease_manager.py`` supplies the time, and confirms leadership before each renewal.
"""
