"""The checks of writes."""
