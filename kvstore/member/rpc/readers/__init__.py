"""The clients that read ``/v1/config``: who they are, and what a write would do to them.

A valid write can still break a service, for example if the service's format cannot express the
result. Only the service knows its layers and format, so each member remembers those of its
*readers* in memory (``table.py``), with copies of its peers' for when they restart (``copies.py``).
``registry.py`` merges the members' tables on request. ``check.py`` then builds each reader's
document before and after a write, and warns if it breaks. Checks of the same layers take turns
(``turns.py``), and most puts that keep a key's type need no document (``policy/same_type.py``).
"""
