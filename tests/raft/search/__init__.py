"""A bounded, exhaustive search of the states of a cluster of real ``RaftNode``s.

``scenarios.py`` defines starting states and budgets. From each, ``world.py`` tries every order of
the actions in ``host.py``, and ``safety.py`` checks every state.

Time is abstracted: any timer may fire at any moment, which covers early elections and pauses. A
message stays deliverable forever, which covers drops, duplicates and reordering.
"""
