"""The state machine that decides what ``kvstore run`` does: observations in, effects out.

It does no I/O. Start with ``state.py``, which has the transitions and the invariants. ``steps.py``
has one method per phase, and ``../supervisor.py`` makes the observations and performs the effects.
"""
