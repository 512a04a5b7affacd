"""Exits with 0 if this interpreter can run kvstore. The Makefile tries it on each candidate.

With the argument ``profiled``, the interpreter must also have ``ensurepip`` and profile-guided
optimization (PGO). Candidates include Python 2.7, so use no newer syntax here.
"""

import importlib
import sys
import sysconfig

VERSION_MIN = (3, 15)

if __name__ == "__main__":
    if sys.version_info < VERSION_MIN:
        sys.exit("This Python is too old.")
    if sys.argv[1:] == ["profiled"]:
        importlib.import_module("ensurepip")
        get = sysconfig.get_config_var
        # The flag is empty where the compiler has no PGO, so no better build can exist.
        if get("PGO_PROF_USE_FLAG") and "--enable-optimizations" not in get("CONFIG_ARGS"):
            sys.exit("This Python was built without PGO.")
