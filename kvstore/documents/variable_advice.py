"""The warnings about a ``.env`` file that an option of a service's definition makes untrue.

A file is parsed before its readers are known, and a request carries its warnings as text. The
parser therefore begins each with one of these constants, by which the engine recognizes it.
"""

from typing import Final

EXPAND: Final = "without 'kvstore run --expand', references are not expanded, in "
KEEP_CASE: Final = "variables read back in upper case: use 'kvstore run --keep-case', or rename "
