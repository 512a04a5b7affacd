"""A script with every command, whose standard output and exit codes are compared."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

from tests.compatibility.differential.comparison import parse, shape
from tests.compatibility.differential.documents import LAYERS
from tests.kvstore.routes.callers.support import public_jwk

_FILES: Final = {
    "shop.yaml": "db: {host: db1, port: 5432}\nhosts: [a, b]\n",
    "web.yaml": "service: web\npath: /api/*\n",
    "app.j2": '{{ key("db") }}{% for each in service("web") %} {{ each.address }}{% endfor %}\n',
    "txn": 'value("app/db") = "db2"\n\nget app/db\nput owner me\n\n\n',
    "password": "secret\n",
}

_SCRIPT: Final = """
put greeting hello
put greeting bonjour -m translate --prev-kv
put
get greeting
get missing
get missing --print-value-only
get app/db --rev 2 --print-value-only
get app/db --rev 999
get --prefix app/ --keys-only
get --prefix app/ -w json
get app/db -w fields
txn < txn
tree app/
search db --prefix app/
search absent
history app/db
history app/db -w json
history app/db --diff
history --prefix app/db
history app/secret/password
history greeting
history missing
history app/db --restore 2
edit greeting
diff -f shop.yaml --prefix shop/
apply -f shop.yaml --prefix shop/ --dry-run
apply -f shop.yaml --prefix shop/ --yes
diff --prefix shop/ -f shop.yaml
export shop/ -
exp app/ abbreviated
export shop/ exported
undo shop/ --dry-run
promote shop/ promoted/ --dry-run
revert 4 --dry-run
revert 4
revert --prefix shop/ --to 2
del greeting --prev-kv
del missing
del --prefix app/ --dry-run
policy set rules/ --keep-history 5
policy update rules/ --require-message
put rules/a 1
policy get rules/
policy list
policy list -w json
policy delete rules/
readers unread/
render app.j2 - --prefix app/
render - --format yaml --prefix layers/yaml/ --prefix layers/plain/
run --no-report --prefix app/ -- sh -c 'exit 7'
rollout start shop.yaml --prefix shop/ --dry-run
rollout status --prefix shop/
rollout list --prefix shop/
rollout approve shop/
rollout resume shop/
rollout abort shop/
lease list
lease grant 3600
lease keep-alive 7 --once
~ lease timetolive 7 --keys
lock migrations -- echo locked
service list
service list web
service list web -w json
service list web --passing
gateway diff -f web.yaml
gateway apply -f web.yaml
gateway get
gateway get web
gateway explain GET http://web/api/cart
gateway status
gateway delete web
~ gateway consumer add billing
~ gateway consumer add-key billing
service drain web a
service d web a --undo
service leave web a
service register --name api --address 127.0.0.1:3 -- echo registered
lease revoke 7
role add web
role grant-permission web read --prefix app/
role get web
role list
user add alice --password-stdin < password
user passwd alice --password-stdin < password
user grant-role alice web
user get alice --detail
user list
~ token create web --role web -w json
~ token rotate web -w json
~ token list
token revoke web
issuer set ci --issuer https://127.0.0.1:1 --audience kvstore --keys-file jwks.json
issuer map ci --subject deploy --role web
issuer get ci
issuer list
issuer unmap ci --subject deploy
issuer delete ci
user revoke-role alice web
user delete alice
role revoke-permission web --prefix app/
role delete web
auth status
whoami
access app/db
~ status
~ endpoint status -w json
~ endpoint health
~ endpoint hashkv
endpoint log-level
member list
mem list -w json
member update 1 --peer-urls http://127.0.0.1:1
member promote 1
member remove 1
member replace absent --dry-run
move-leader 1
alarm list
alarm disarm
~ defrag
repair-times --dry-run
~ upgrade status
~ upgrade status -w json
~ upgrade finalize --dry-run
downgrade validate 3.6
downgrade enable 3.5
downgrade cancel
~ snapshot save backup.db
~ snapshot status backup.db -w json
~ snapshot restore backup.db --data-dir restored
~ backup --to backups
~ version
nonsense
help nonsense
explain layers/yaml/ layers/plain/
history --since 1h app/
export layers/yaml/ - --format document
cp --prefix layers/yaml/ copied/
mv copied/zip copied/code
service deregister web b
~ team add shop
service add web --dry-run
compaction 3
auth disable
auth enable
member add other --peer-urls invalid --learner
"""
"""After ``~``, only the output's shape counts. New writes go last, because they shift revisions."""

LINES: Final = [
    *(f"run --no-report --prefix {' --prefix '.join(each)} -- env -0" for each in LAYERS),
    *_SCRIPT.strip().splitlines(),
]

NOT_COMPARED: Final = {
    "runs until it is stopped": (
        "serve", "cluster", "agent", "gateway run", "watch", "service watch", "elect",
    ),
    "prints instructions for a person": (
        "init cluster", "init member", "init client", "init renew", "init revoke", "init rotate-ca",
        "init reset-password", "recover", "options", "completion",
    ),
    "depends on the machine's load": ("doctor", "top"),
    "the previous release has no sessions": ("login", "logout"),
    "needs a second cluster": ("import", "make-mirror"),
    "the previous release has no key IDs": ("gateway consumer list", "gateway consumer remove-key"),
}  # fmt: skip
"""The other commands, by reason. ``test_surface.py`` checks their flags."""


def record(source: Path, url: str, directory: Path) -> dict[str, Any]:
    """Run the script with a version's source, and return the result of each line."""
    for name, text in (_FILES | {"jwks.json": json.dumps({"keys": [public_jwk("ES256")]})}).items():
        (directory / name).write_text(text)
    variables = {
        "PATH": "/usr/bin:/bin",
        "PYTHONPATH": str(source),
        "PYTHONUTF8": "1",
        "XDG_STATE_HOME": str(directory / "state"),
        "KVSTORE_ENDPOINTS": url,
        "KVSTORE_USER": "root:secret",
        "KVSTORE_COMMAND_TIMEOUT": "60s",
        "VISUAL": "sed -i s/bonjour/hola/",
    }
    lines = [line.removeprefix("~ ") for line in LINES]
    command = [sys.executable, "-P", str(Path(__file__).with_name("shell.py")), *lines]
    printed = subprocess.check_output(command, cwd=directory, env=variables)
    results = {}
    for line, result in zip(LINES, json.loads(printed), strict=True):
        text = result["output"].replace(str(directory), ".")
        if line.endswith("env -0"):
            text = "\n".join(
                sorted(it for it in text.split("\0") if it.split("=")[0] not in variables)
            )
        result["output"] = shape(parse(text)) if line.startswith("~") else parse(text)
        results[f"kvstore {line.removeprefix('~ ')}"] = result
    return results
