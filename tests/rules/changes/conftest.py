"""The member that a row runs against, empty or with a secret."""

import pytest

from kvstore.member.config.sources import CLIENT_VARIABLES
from tests.rules.changes.secret_steps import PIN, SHOP, mask
from tests.rules.changes.site import open_site


@pytest.fixture
def site(run, tmp_path, monkeypatch):
    """Yield an empty member. Commands run in an empty directory."""
    monkeypatch.chdir(tmp_path)
    for name in CLIENT_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    with open_site(run) as site:
        yield site


@pytest.fixture
def shop(site):
    """Return a site whose ``shop/`` has an ordinary key and a secret."""
    for key, value in SHOP.items():
        site.db.put(key, value)
    mask(PIN)(site)
    return site
