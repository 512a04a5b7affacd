"""The checks of a change."""
