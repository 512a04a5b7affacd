"""The scripts that make the image's ``/opt/kvstore`` run in any other Linux image."""
