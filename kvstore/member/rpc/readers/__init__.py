"""The clients that read ``/v1/config``: who they are, and what a write would do to them."""
