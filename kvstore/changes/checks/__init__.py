"""The checks that every change passes, whatever its source.

A check (``check.py``) only yields findings. ``table.py`` lists the checks in order, and defines
each kind of finding. ``pipeline.py`` runs them, and decides. The checks that need a member's
memory run there (``member/rpc/checks/``), and ``readers.py`` calls them.
"""
