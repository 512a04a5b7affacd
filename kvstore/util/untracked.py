"""Hides objects from the garbage collector, whose pauses grow with the objects that it tracks."""

import ctypes
from collections.abc import Callable
from typing import Final

untrack: Final[Callable[[object], None]] = ctypes.PYFUNCTYPE(None, ctypes.py_object)(
    ("PyObject_GC_UnTrack", ctypes.pythonapi)
)
"""Stops tracking an object, which must be of a type that the collector supports.

Its reference count still frees it, and the objects that it refers to count as reachable.
"""
