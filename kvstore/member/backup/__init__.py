"""Backup, restore and disaster recovery.

A backup is a snapshot file (``file.py``), and a restore creates a new cluster from it. One member,
the *seed*, loads the backup, and the others join it (``seed.py``), so they need not agree on a
file. The plan of a restore compares the source with the local members and tokens, which
``outline.py`` reads without loading the keys.
"""

from typing import Final

BUMP_REVISION: Final = 1_000_000_000
"""How far a restore raises the revision: more revisions than a cluster creates in a day."""
