"""The commands of ``docs/operations/leaked-secrets.md`` purge a value, and spare other history."""

import base64
import re
from pathlib import Path

from kvstore import types as t

PAGE = Path(__file__).parents[3] / "docs/operations/leaked-secrets.md"


def forms_in_backup(site):
    """Find the value in a new backup: in a key, or encoded in a rollout's record."""
    site.cli("snapshot save backup")
    forms = (b"leaked-value", base64.b64encode(b"leaked-value"))
    return [form for form in forms if form in Path("backup").read_bytes()]


def test_documented_commands_purge_a_value(site):
    site.client.policy_set(t.Policy(b"config/", keep_seconds=86_400))
    site.db.put("config/shop/host", "former-host")
    site.db.put("config/shop/host", "db2")
    site.cli("put config/shop/token leaked-value --rollout --steps none")
    assert len(forms_in_backup(site)) == 2

    for line in re.findall(r"\$ kvstore (.*)", PAGE.read_text()):
        revision = site.client.get(b"config/").header.revision
        site.cli(line.partition(" < ")[0].replace("REVISION", str(revision)), b"new-value")

    assert not forms_in_backup(site)
    assert "former-host" in site.cli("history config/shop/host")
    assert site.contents()["config/shop/token"] == "new-value"
    assert "new-value" not in site.cli("history config/shop/token")
