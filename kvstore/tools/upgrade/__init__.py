"""The logic of ``kvstore upgrade status``: an upgrade's progress, and what it would break.

``progress.py`` needs only the members' health reports. ``review.py`` lists the items that behave
differently in this release than in the previous one. Its checks read the cluster through
``cluster.py``, and apply the product's own rules to it. They write nothing, and request no document
from ``/v1/config``, which would list the command as a reader.
"""
