"""Service lookups: who checks an instance, whose result counts, and which instances are kept."""
