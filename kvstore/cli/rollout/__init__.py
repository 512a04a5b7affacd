"""The ``kvstore rollout`` commands."""
