"""The engine that plans, checks and commits a change, whoever asks for it.

A change can come from the command line, REST, the console or Python, and must have the same outcome
in each. This package therefore reaches the cluster only through the ordinary API, as the caller. A
member gives it its own handlers, and a command whose server cannot run it gives it a transport.

``engine.py`` is the entry point, and ``client.py`` calls it from a command. ``sources`` plans each
kind of change, ``checks`` decides on it, and ``planned.py`` commits it. ``consequences`` describes
what an action breaks or exposes, and ``folders`` has the rules for keys that are kept as files.
"""
