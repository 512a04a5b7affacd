"""The ``kvstore`` command line: argument parsing, output, and steps that only one command has.

Larger logic is in ``tools`` and ``provisioning``. The exceptions are restores (``backup/``), the
local cluster (``serve/``), editing (``keys/``) and shell completion (``completion/``).
"""
