"""Reports a damaged installation. Python imports this only if ``kvstore/__init__.py`` is missing.

The kvstore and kvstore-client distributions share that file and others, so uninstalling one deletes
them for both. Each installs this module at a path of its own, where it survives.
"""

import sys

raise ImportError(
    "the kvstore installation is incomplete, probably because kvstore and kvstore-client were both "
    "installed and removing one deleted the files that they share. To repair it, run "
    f"'{sys.executable} -m pip uninstall --yes kvstore kvstore-client', then install only one of "
    "them again, from its wheel, clone or Git URL"
)
