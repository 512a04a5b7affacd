"""The kept routes are exact for the revision that is read, and only changes are parsed."""

import random
from unittest import mock

import pytest

from kvstore.client.lowlevel import run
from kvstore.routes import kept_routes
from kvstore.routes.kept_routes import KeptRoutes
from kvstore.types import calls
from tests.rules.changes.site import open_site


@pytest.fixture
def site():
    with open_site(lambda *_: (0, b"", "")) as site:
        yield site


def update_of(kept, site, revision=0):
    return run(kept.read(lambda it: site.client.transport.invoke(calls.RANGE, it), revision))


def test_index_follows_writes_and_deletions_and_serves_the_past(site, monkeypatch):
    monkeypatch.setattr(kept_routes, "PAGE_KEYS", 2)
    rng, kept, past = random.Random(1), KeptRoutes(), {}
    values: dict[bytes, bytes] = {}
    for step in range(25):
        for _ in range(rng.randrange(4)):
            key = b"gateway/routes/r%d" % rng.randrange(6)
            if rng.random() < 0.4:
                site.db.delete(key, force=True)
                values.pop(key, None)
            else:
                values[key] = rng.choice([b"{service: a, host: h%d}" % step, b"invalid"])
                site.client.put(key, values[key])
        latest = update_of(kept, site)
        past[latest.revision] = values.copy()
        for update in (latest, update_of(kept, site, rng.choice(list(past)))):
            index = kept.index(update)
            assert {key: it.value for key, it in index.stored.items()} == past[update.revision]
            assert len(index.routes) + len(index.invalid) == len(index.stored)
        assert update_of(kept, site).values == {}


def test_interrupted_update_keeps_its_progress(site):
    for name in "abc":
        site.client.put(f"gateway/routes/{name}".encode(), b"{service: a, host: a}")
    kept = KeptRoutes()
    with pytest.raises(TimeoutError):
        kept.index(update_of(kept, site), mock.Mock(side_effect=[None, None, TimeoutError]))
    assert len(kept.index(update_of(kept, site), mock.Mock(side_effect=[None])).routes) == 3
