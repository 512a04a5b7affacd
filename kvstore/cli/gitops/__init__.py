"""The export, diff and apply commands."""
