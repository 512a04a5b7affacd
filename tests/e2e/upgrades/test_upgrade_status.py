"""``upgrade status`` lists what an upgrade would break, and its fixes work before the upgrade."""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import pytest

from tests.e2e.processes import Program, environment, read_url, wait_for
from tests.e2e.upgrades.previous_site import PreviousSite
from tests.e2e.versions import START_SECONDS
from tests.kvstore.routes.callers.support import public_jwk

pytestmark = [pytest.mark.e2e, pytest.mark.long]

QUOTA_BYTES: Final = 1_000_000
SECRET: Final = "c2VjcmV0c2VjcmV0c2VjcmV0"
PRIVATE_KEY: Final = f"key:\n-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----"
GITHUB: Final = "https://token.actions.githubusercontent.com"
JWK: Final = public_jwk("ES256")
JWTS: Final = f"audience: gateway\nkeys: [{json.dumps(JWK)}]\n"

DOCUMENTS: Final = {
    "routes/health": "service: shop\nhost: shop.test\npath: /health\n",
    "routes/shop": "service: shop\nhost: shop.test\nallow: {groups: [staff]}\n",
    "routes/www": "service: orders\nhost: www.test\n",
    "routes/admin": "service: orders\nhost: orders.test\npath: /admin/*\nallow: {groups: [ops]}\n",
    "routes/orders": "service: orders\nhost: orders.test\n",
    "routes/docs": "service: docs\npath: /docs/*\n",
    "routes/vip": f"service: vip\nhost: vip.test\nheaders: {{x-consumer-tier: {SECRET}}}\n",
    "routes/beta": "service: vip\nhost: beta.test\nheaders: {x-tier: beta}\n",
    "routes/team-a": "service: docs\nhost: a.test\n",
    "routes/crew-b": "service: vip\nhost: b.test\n",
    "routes/broken": "service: wiki\nhost: wiki.test\nalow: {groups: [staff]}\nallow: 5\n",
    "consumers/broken": f"groups: [staff]\n{SECRET}: 1\n",
    "issuers/broken": f"issuer: https://id.test\n{JWTS}grops: [staff]\n",
    "routes/typo": "service: blog\nhost: blog.test\npaht: /x\n",
    "consumers/reports": "groups: [staff]\n",
    "issuers/login": "service: login\ngroups: [people]\n",
    "issuers/sso": "service: sso\npath: /verify\ngroups: [guests]\n",
    "issuers/github": f"issuer: {GITHUB}\n{JWTS}groups: [builders]\n",
    "routes/builds": "service: builds\nhost: builds.test\nallow: {consumers: ['*']}\n",
    "issuers/own": f"issuer: https://own.test\n{JWTS}groups: [builders]\n",
}
"""The accidents in ``AFFECTED``, each followed by its harmless twins."""
EDITED: Final = {
    "routes/health": DOCUMENTS["routes/health"] + "allow: anyone\n",
    "routes/www+admin": "service: orders\nhost: www.test\npath: /admin/*\nallow: {groups: [ops]}\n",
    "routes/docs": DOCUMENTS["routes/docs"] + "host: [docs.test, shop.internal]\n",
    "routes/vip": "service: vip\nhost: vip.test\npath: /vip/*\n",
    "routes/broken": "service: wiki\nhost: wiki.test\nallow: {groups: [staff]}\n",
    "consumers/broken": "groups: [staff]\n",
    "issuers/broken": f"issuer: https://id.test\n{JWTS}groups: [staff]\n",
    "issuers/login": DOCUMENTS["issuers/login"] + "path: /\n",
    "issuers/github": f"issuer: {GITHUB}\n{JWTS}",
    "routes/builds": "service: builds\nhost: builds.test\nallow: {consumers: [reports]}\n",
}
"""The editor's text after an operator has followed the advice."""

COMMANDS: Final = f"""
put config/shop/port 80
put config/marked/ ''
put config/filled/port 81
policy set hosts/ --require-message

policy set vault/ --secret --schema schema.json --check-formats
policy set vault/db/ --keep-history 5
policy set vault/same/ --secret --schema schema.json --check-formats
policy set staged/ --require-rollout
policy set staged/db/ --keep-history 5
policy set gateway/routes/team --gateway
policy set gateway/routes/team-a --keep-history 5

put notes/tls 'starts with -----BEGIN PRIVATE KEY----- and is kept elsewhere'
policy set masked/ --secret

issuer set ci --issuer {GITHUB} --audience kvstore --keys-file jwks.json
issuer set safe --issuer https://gitlab.com --audience kvstore --keys-file jwks.json
role add team
role add crew
role add registrar
role add unused
issuer map ci --claim ref=refs/heads/main --role registrar
issuer map safe --claim project_id=7 --role registrar

role grant-permission team readwrite --prefix gateway/routes/team-
role grant-permission team read --prefix services/docs/
role grant-permission crew readwrite --prefix gateway/routes/crew-
role grant-permission registrar write --prefix services/vip/
role grant-permission unused write --prefix gateway/routes/team-
token create team --role team
user add crew:crew-secret
user grant-role crew crew
user grant-role crew registrar
user add root:root-secret
user grant-role root root
"""
AFFECTED: Final = {
    ("members", "empty-layer:hosts/a/"),
    ("members", "empty-layer:staged/a/"),
    ("members", "nested-policy:gateway/routes/team-a"),
    ("members", "nested-policy:vault/db/"),
    ("members", "private-key:tls/web"),
    ("members", "route-writer:team"),
    ("members", "void-mapping:ci"),
    ("members", "early-compaction"),
    ("gateways", "inherited-rule:health"),
    ("gateways", "inherited-rule:www"),
    ("gateways", "hostless-route:docs"),
    ("gateways", "identity-header:vip"),
    ("gateways", "invalid-document:consumers/broken"),
    ("gateways", "invalid-document:issuers/broken"),
    ("gateways", "invalid-document:routes/broken"),
    ("gateways", "auth-service-path:login"),
    ("gateways", "void-grant:github"),
    ("gateways", "any-consumer:builds"),
    ("backups", "backup-key"),
    ("programs", "empty-layer:hosts/b/"),
}


def plant(site: PreviousSite) -> None:
    """Store the accidents and their twins, and enable authentication."""
    (site.directory / "schema.json").write_text('{"type": "object"}')
    (site.directory / "jwks.json").write_text(json.dumps({"keys": [JWK]}))
    commands = [shlex.split(line) for line in COMMANDS.splitlines() if line]
    commands += [["put", f"gateway/{name}", text] for name, text in DOCUMENTS.items()]
    commands += [["put", key, PRIVATE_KEY] for key in ("tls/web", "masked/web")]
    site.run_previous(commands)
    url = f"{site.member.client_url}/v1/config?prefix=config/shop/"
    for layer in ("hosts/a/", "staged/a/", "config/marked/", "config/filled/"):
        read_url(f"{url}&prefix={layer}&format=json")
    read_url(f"{url}&prefix=hosts/unmerged/")
    with site.member.client() as client:
        while client.status().dbSizeInUse < 0.86 * QUOTA_BYTES:
            client.put(b"filler", bytes(QUOTA_BYTES // 50))
        client.auth_enable()
    (config := site.directory / "admin.yaml").write_text("user: root:root-secret\n")
    config.chmod(0o600)
    site.variables["KVSTORE_CONFIG"] = str(config)


def start_run(site: PreviousSite, name: str, options: str) -> Program:
    program = site.start(
        name, f"run --instance={name} --prefix=config/shop/ {options} -- sleep 600"
    )
    wait_for(f"{name} reports", lambda: name in site.run("rollout", "status", ""), START_SECONDS)
    return program


def report(site: PreviousSite) -> Any:
    return json.loads(site.run("upgrade", "status", "-w", "json"))


def traces(site: PreviousSite) -> object:
    """Return the known readers, and the store's revision."""
    readers = json.loads(site.run("readers", "-w", "json"))["readers"]
    revision = json.loads(site.run("get", "absent", "-w", "json"))["header"]["revision"]
    return [(each["user"], each["prefixes"]) for each in readers], revision


def ids(items: list[dict[str, str]]) -> set[tuple[str, str]]:
    return {(each["step"], each["id"]) for each in items}


def follow(site: PreviousSite, command: str) -> None:
    """Run a printed command. Its editor, if it has one, stores the text from ``EDITED``."""
    edited = site.directory / "edited"
    if name := re.match(r"kvstore edit gateway/(\S+)", command):
        edited.write_text(EDITED[name[1]])
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    variables = {"PATH": path, "VISUAL": f"cp {edited}", "OWNER": "42"}
    done = subprocess.run(
        ["bash", "-c", command],
        env=environment() | site.variables | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{command}: {done.stderr}"


@pytest.mark.timeout(600)
def test_each_accident_is_listed_until_its_fix_is_followed(tmp_path: Path) -> None:
    (key := tmp_path / "encryption.key").write_text("ab" * 32)
    key.chmod(0o600)
    with PreviousSite(tmp_path, f"--encryption-key-file={key}", "--bcrypt-cost=4") as site:
        site.start_member(f"--quota-backend-bytes={QUOTA_BYTES}")
        plant(site)
        before = traces(site)
        report(site)
        assert traces(site) == before
        start_run(site, "restarted", "--prefix=hosts/b/ --prefix=config/marked/")
        signaled = start_run(site, "signaled", "--signal=CONT")

        listed, text = report(site), site.run("upgrade", "status")
        assert ids(listed["affected"]) == AFFECTED
        assert ids(listed["unchecked"]) == {("programs", "signal-variables:config/shop/")}
        assert SECRET not in text + json.dumps(listed)
        check_limited_user(site)

        for command in re.findall(r"^  \$ (.*)", text, re.MULTILINE):
            follow(site, command)
        signaled.stop()
        start_run(site, "rereading", f"--signal=CONT --file={tmp_path}/app.env --format=env")
        listed = report(site)
        assert ids(listed["affected"]) == {("members", "early-compaction")}
        assert listed["unchecked"] == []
        site.run("upgrade", "status", "--before=members", code=1)
        site.run("upgrade", "status", "--before=members", "--accept=early-compaction")
        site.run("snapshot", "save", str(tmp_path / "backup.db"))

        site.start_member(*re.findall(r"--quota-backend-bytes=\d+", listed["affected"][0]["fix"]))
        listed = report(site)
        assert (listed["affected"], listed["unchecked"]) == ([], [])


def check_limited_user(site: PreviousSite) -> None:
    """Check that what a user may not read never passes."""
    output = site.run("--user=crew:crew-secret", "upgrade", "status", "-w", "json")
    listed = json.loads(output)
    covered = {(step, each.partition(":")[0]) for step, each in ids(listed["unchecked"])}
    missed = AFFECTED - ids(listed["affected"])
    assert {(step, each.partition(":")[0]) for step, each in missed} <= covered
