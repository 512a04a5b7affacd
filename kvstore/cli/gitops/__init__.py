"""The export, diff, apply and revert commands."""
