"""End-to-end tests of programs under ``run`` and ``render``."""
