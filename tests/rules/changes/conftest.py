"""The member that a row runs against."""

import pytest

from kvstore.member.config.sources import CLIENT_VARIABLES
from tests.rules.changes.site import open_site


@pytest.fixture
def site(run, tmp_path, monkeypatch):
    """Yield an empty member. Commands run in an empty directory."""
    monkeypatch.chdir(tmp_path)
    for name in CLIENT_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    with open_site(run) as site:
        yield site
