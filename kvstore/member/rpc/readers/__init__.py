"""The clients that read ``/v1/config``.

Each member remembers its *readers* in memory (``table.py``), with copies of its peers' for when
they restart (``copies.py``). ``registry.py`` merges the members' tables on request.
"""
