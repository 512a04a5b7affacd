"""The readers of layers: those that writes are checked for, and those that were observed.

``checked.py`` lists the former from stored data: definitions, reports, and the layout.

The clients that read ``/v1/config`` are only listed for people, and never affect a write. Each
member remembers them in memory (``table.py``), with copies of its peers' for when they restart
(``copies.py``). ``registry.py`` merges the members' tables on request.
"""
