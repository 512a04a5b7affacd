"""A MkDocs hook that redirects the addresses of removed pages."""

import posixpath
from pathlib import Path
from typing import Any, Final

REDIRECTS: Final = {
    "docs/guides/connecting.html": "docs/reference/ways.html",
    "docs/guides/dns.html": "docs/guides/service-discovery.html#dns",
    "docs/guides/programs.html": "docs/reference/ways.html",
    "docs/guides/promotion.html": "docs/guides/gitops.html#promote-staging-to-production",
    "docs/guides/safe-changes.html": "docs/guides/rollouts.html",
    "docs/operations/placement.html": "docs/operations/machines.html#placement",
    "docs/operations/replicas.html": "docs/operations/membership.html#read-replicas",
    "docs/quickstart.html": "index.html#get-started",
    "docs/reference/console.html": "docs/guides/console.html",
    "docs/reference/logs.html": "docs/operations/logs.html",
    "docs/reference/python-low-level.html": "docs/reference/python-client.html#low-level-client",
}
"""Only the site redirects, so never remove a page that a released alert or message names."""

_PAGE: Final = """<!doctype html>
<title>Moved</title>
<script>location.replace("{url}" + (location.hash || "{fragment}"))</script>
<noscript><meta http-equiv="refresh" content="0; url={url}{fragment}"></noscript>
<a href="{url}{fragment}">This page has moved.</a>
"""


def on_post_build(config: Any) -> None:
    """Write a page at each old address, and fail the build if its target is missing."""
    site = Path(config["site_dir"])
    for old, target in REDIRECTS.items():
        new, separator, anchor = target.partition("#")
        if not (site / new).exists():
            raise FileNotFoundError(f"{old} redirects to the missing page {new}; update REDIRECTS")
        url = posixpath.relpath(new, posixpath.dirname(old))
        (site / old).write_text(_PAGE.format(url=url, fragment=separator + anchor), "utf-8")
