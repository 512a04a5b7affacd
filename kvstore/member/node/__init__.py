"""A cluster member: drives Raft, the write-ahead log, the state machine and peer connections.

``node.py`` assembles the components in these packages:

- ``replication``: the write path from proposal to apply, and linearizable reads;
- ``transport``: peer connections;
- ``storage``: the data directory, recovery at startup, and repair;
- ``snapshots``: taking, sending and installing snapshots;
- ``startup``: cluster discovery and joining;
- ``membership``: membership changes and leadership transfer;
- ``maintenance``: alarms, compaction and health checks.
"""
