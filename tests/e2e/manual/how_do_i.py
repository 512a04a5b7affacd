"""The output of each task in ``docs/how-do-i.md``."""

from typing import Final

SETUP: Final = """
export VISUAL='sed -i s/5432/6432/'
# Instead of relying on speed, change a key until the watch has printed that.
timeout() {
  "${@:2}" >watched &
  until grep -qs hello watched; do
    curl -X PUT -d hello http://127.0.0.1:2379/v1/kv/demo/greeting
    sleep 0.2
  done
  kill $!
  cat watched
}
"""

PRINTED: Final = {
    "Find the command for another task": r"^Related commands:\n  kvstore endpoint log-level ",
    "See who I am logged in as": r"^Authentication is off",
    "Write and read a key": r"^OK\ndemo/greeting\nhello$",
    "Get one value in a script, and fail if it is missing": r"^hello$",
    "Check whether a key exists": r"^exists$",
    "Read a key with curl": r"^hello$",
    "List the keys under a prefix": r"\(1 key, .*└── greeting$",
    "Find a value": r"demo/greeting  hello\n",
    "Set a key that expires (TTL)": r"^OK$",
    "Create a key only if it does not exist": r"^201$",
    "Compare and set (compare-and-swap)": r"^SUCCESS\n\nOK$",
    "Increment a counter": r"^OK\n42$",
    "Watch for changes": r"^PUT\ndemo/greeting\nhello\n",
    "Wait until a key exists": r"(?m)^yes$",
    "Rename a prefix or a key": r"demo/owner -> old/owner\n.*2 keys moved",
    "Delete a prefix": r"^2$",
    "Run a command under a lock": r"^migrating$",
    "Import a YAML, JSON or .env file": r"added config/shop/db/port\n\+5432\n2 added",
    "Define a service and its layers": r"^defined service shop\n.*required, promoted",
    "Override a value for one environment": r'\{"db":\{"host":"db2","port":5432\}\}',
    "Turn a feature flag on or off": r'"flags":\{"new_checkout":false\}',
    "See where a value comes from": r'db.host = "db2".*from config/shop-local/.*overrides "db1"',
    "Copy a prefix": r"config/shop/db/host -> config/shop-staging/db/host\n.*4 keys copied",
    "Compare two environments": r"flags\.new_checkout(?=.*true)(?=.*false)",
    "Promote staging to production": r"shop/flags/new_checkout\n-false\n\+true\n1 changed",
    "Edit or export a configuration as a file": (
        r"1 changed.*db:\n  host: db1\n  port: 6432\nflags:\n  new_checkout: false\n#"
    ),
    "Pass keys as environment variables": r"^db2$",
    "Deploy a new version that needs a key which the old version rejects": r"^OK\ndb2\n10$",
    "Validate values with a schema": r"Policy set$",
    "Mask secrets": r"Policy set$",
    "See who changed what": r"changed config/shop/db/port  5432 -> 6432\n.*:\d\d  db2\n",
    "Undo or roll back a change": r"-typo\n\+db1\n1 changed",
    "See who reads a prefix": r"config/shop/ \+ config/shop-local/ \+ secrets/shop/ +\| json",
    "Register a service": r"^201$",
    "Register an external database or another fixed address": r"main .*:5432 .*unchecked",
    "Wait until a service is healthy": r'"instance":"web-1".*"status":"passing"',
    "List a service's instances": r"web-1 +\| 127.0.0.1:9000 \| passing",
    "Write a service's addresses to a file": r"^server 127.0.0.1:9000;$",
    "Add a gateway route": r"routes/api created",
    "Deregister an instance": r"will register again.*deregistered services/web/web-1",
    "Retire a service": r"routes/api deleted",
    "Let a team manage its own services (onboard, delegate)": r"Team shop created",
    "List who may read a key": r"KIND .* ACCESS",
    "Create a read-only token": r"kvs_\w{52}\n",
    "Check the cluster's health": r"^http://127.0.0.1:2379, .*(leader|follower), term",
    "Diagnose problems, or see when the certificates expire": (
        r"node3: (leader|follower).*\nchecked: .*certificates"
    ),
    "See what uses the space (disk usage)": r"node3 .*config/",
    "Take a backup": r"Snapshot saved at friday.backup",
    "Restore a prefix from a backup": r"added config/shop-local/db/host\n\+db2\n1 added",
    "Restore everything from a backup": r"friday.backup.*n1.*n2.*n3",
    "Replace a failed member": r"\(node3\) is still running.*nothing was changed",
    "Upgrade a cluster": r"node3 .*Next: nothing",
    "Renew certificates": r"Renewed prod/n1/server.pem.*Renewed prod/n3/peer.pem",
    "Create a production cluster with TLS, and install it under systemd": (
        r"Created prod.*prod/n3/kvstore.yaml.*install.sh --member n3"
    ),
}
"""A regular expression for each heading, in which a dot also matches a line break."""
