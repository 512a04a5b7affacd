"""The checks of writes that need a member's own access: types, secrets, and the readers' documents.

The engine makes one call for them (``changes/checks/readers.py``), and decides on the findings.
``handlers.py`` lists the checks in order. Each declares which writes of a single key it applies
to, and ``gate.py`` sends exactly those through the engine.
"""
