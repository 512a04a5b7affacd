"""This version's CLI and Python client change keys on members of the previous release."""

from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kvstore import connect
from kvstore.errors import KvError
from tests.e2e.processes import wait_for
from tests.e2e.versions import Versions, run

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.mark.timeout(300)
def test_changes_and_reverts_work_on_the_previous_release(tmp_path: Path) -> None:
    cluster = Versions(tmp_path).cluster
    with closing(cluster), connect(cluster.urls, timeout=30) as db:
        cluster.start()
        member = cluster.members[0]

        def port() -> str:
            item = db.get("shop/port")
            return item.text if item else ""

        first = db.apply("shop/", {"port": 80}).revision
        second = db.put("shop/port", "81")
        now = datetime.now(UTC)
        db.put("shop-admin/port", "90")
        assert (db.revert("shop", first) > second, port()) == (True, "80")
        assert (db.revert("shop/", now) > second, port()) == (True, "81")
        assert db.start_revert("shop/", first, steps=["none"], no_health=True)
        wait_for("the commit", lambda: port() == "80", 60)
        with pytest.raises(KvError, match="had no keys then"):
            db.revert("shop/", 1)

        output = run(member, "revert", "--prefix=shop", f"--to={second}", "-m", "back")
        assert (port(), db.history("shop/port")[-1].message) == ("81", "back"), output
        output = run(member, "revert", str(db.put("shop/port", "82")))
        assert port() == "81", output
        output = run(member, "history", "shop/port", f"--restore={first}")
        assert port() == "80", output
        assert db.get("shop-admin/port") is not None

        db.put("shop/port", "83")
        output = run(member, "undo", "shop/")
        assert port() == "80", output
        output = run(member, "promote", "shop-admin/", "shop/", "--yes")
        assert port() == "90", output
        db.undo("shop/")
        assert port() == "80"
