"""The logic of ``kvstore upgrade status``: an upgrade's progress, and what it would break.

``progress.py`` needs only the members' health reports. ``review.py`` lists the items that behave
differently in this release than in the previous one. It runs the checks of the other modules, which
read the cluster through ``cluster.py`` and apply the product's own rules to it. Nothing is written,
and no document is requested from ``/v1/config``, which would make the command a known reader.
"""
