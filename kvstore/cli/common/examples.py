"""The example of each command, which its help and its usage errors show."""

from typing import Final

import click

EXAMPLES: Final = {
    "put": "kvstore put config/shop/db/host db1\nkvstore put alive/web-1 10.0.0.7 --ttl 30s",
    "get": "kvstore get config/shop/db/host\nkvstore get --prefix config/shop/\n"
    "kvstore get config/shop/db/host --print-value-only --required",
    "edit": "kvstore edit config/shop/db/host -m 'move the database'\nkvstore edit config/shop/",
    "history": "kvstore history config/shop/db/host\nkvstore history --prefix config/shop/\n"
    "kvstore history --since 1h --author ada",
    "undo": "kvstore undo config/shop/ --dry-run",
    "revert": "kvstore revert 4 --dry-run\nkvstore revert --prefix config/shop/ --to 2 --dry-run",
    "del": "kvstore del alive/web-1\nkvstore del --prefix config/shop/ --dry-run",
    "cp": "kvstore cp --prefix config/shop/ config/shop-staging/",
    "promote": "kvstore promote config/shop-staging/ config/shop/ --dry-run",
    "mv": "kvstore mv config/shop-staging/db/host config/shop-staging/db/server\n"
    "kvstore mv --prefix config/shop-staging/ config/store-staging/",
    "txn": r"""printf 'create("owner") = "0"\n\nput owner me\n\nget owner\n' | kvstore txn""",
    "watch": "kvstore watch --prefix config/shop/ --rev 2",
    "tree": "kvstore tree --prefix config/",
    "search": "kvstore search host --prefix config/",
    "export": "kvstore export --prefix config/shop/ ./shop",
    "apply": "kvstore apply -f shop.yaml --prefix config/shop/ --yes",
    "diff": "kvstore diff -f shop.yaml --prefix config/shop/",
    "policy set": "kvstore policy set config/shop/ --keep-history 20",
    "policy update": "kvstore policy update config/shop/ --require-message",
    "policy get": "kvstore policy get config/shop/",
    "policy list": "kvstore policy list",
    "policy delete": "kvstore policy delete config/shop/",
    "run": "kvstore run --prefix config/shop/ -- printenv DB_HOST",
    "readers": "kvstore readers config/shop/",
    "render": "kvstore render app.conf.j2 app.conf --prefix config/shop/ --reload ./reload.sh",
    "rollout start": "kvstore rollout shop.yaml --prefix config/shop/ --steps 1,25%,100% --bake 2m",
    "rollout status": "kvstore rollout status --prefix config/shop/",
    "rollout resume": "kvstore rollout resume config/shop/ --detach",
    "rollout abort": "kvstore rollout abort config/shop/ -m 'wrong port'",
    "rollout list": "kvstore rollout list --prefix config/shop/",
    "lease grant": "kvstore lease grant 5m",
    "lease list": "kvstore lease list",
    "lease keep-alive": "kvstore lease keep-alive 5c1e7a90b3d2f401 --once",
    "lease timetolive": "kvstore lease timetolive 5c1e7a90b3d2f401 --keys",
    "lease revoke": "kvstore lease revoke 5c1e7a90b3d2f401",
    "lock": "kvstore lock migrations -- ./migrate.sh",
    "elect": "kvstore elect scheduler host-1",
    "service add": "kvstore service add shop --format yaml",
    "explain": "kvstore explain --service shop\nkvstore explain config/base/ config/shop/",
    "service register": "kvstore service register --name web --address 10.0.0.7:8080 -- ./server",
    "service list": "kvstore service list web",
    "service watch": "kvstore service watch web",
    "service drain": "kvstore service drain web web-1",
    "service leave": "kvstore service leave web web-1",
    "service deregister": "kvstore service deregister web web-1",
    "gateway run": "kvstore gateway --listen 127.0.0.1:8080",
    "gateway apply": "kvstore gateway apply -f routes/web.yaml",
    "gateway diff": "kvstore gateway diff -f routes/",
    "gateway get": "kvstore gateway get web",
    "gateway explain": "kvstore gateway explain GET http://shop.example.com/cart",
    "gateway status": "kvstore gateway status",
    "gateway delete": "kvstore gateway delete web",
    "gateway consumer add": "kvstore gateway consumer add billing --group internal",
    "gateway consumer add-key": "kvstore gateway consumer add-key billing",
    "gateway consumer list": "kvstore gateway consumer list",
    "gateway consumer remove-key": "kvstore gateway consumer remove-key billing 6b51d431",
    "agent": "kvstore agent --listen 127.0.0.1:8500 --data-dir ./agent",
    "role add": "kvstore role add shop",
    "role grant-permission": "kvstore role grant-permission shop readwrite --prefix config/shop/",
    "role get": "kvstore role get shop",
    "role list": "kvstore role list",
    "user add": "kvstore user add developer --password-stdin < password.txt",
    "user passwd": "kvstore user passwd developer --password-stdin < password.txt",
    "user grant-role": "kvstore user grant-role developer shop",
    "user get": "kvstore user get developer --detail",
    "user list": "kvstore user list",
    "auth status": "kvstore auth status",
    "whoami": "kvstore whoami",
    "access": "kvstore access config/shop/db/host",
    "team add": "kvstore team add shop --lead developer",
    "auth enable": "kvstore user add root --password-stdin < password.txt\n"
    "kvstore role add root\nkvstore user grant-role root root\nkvstore auth enable",
    "login": "kvstore login developer --password-stdin < password.txt",
    "rollout approve": "kvstore rollout approve config/shop/ --dry-run",
    "logout": "kvstore logout",
    "auth disable": "kvstore --user root auth disable",
    "token create": "kvstore token create web --read config/web/ --write services/web/\n"
    "kvstore token create shop-ci --role shop --expires 90d",
    "token list": "kvstore token list",
    "token rotate": "kvstore token rotate shop-ci --overlap 1h",
    "token revoke": "kvstore token revoke shop-ci",
    "issuer set": "kvstore issuer set ci --issuer https://ci.example.com --audience kvstore \\\n"
    "  --keys-file jwks.json",
    "issuer map": "kvstore issuer map ci --subject deploy-shop --role shop",
    "issuer get": "kvstore issuer get ci",
    "issuer list": "kvstore issuer list",
    "issuer unmap": "kvstore issuer unmap ci --subject deploy-shop",
    "issuer delete": "kvstore issuer delete ci",
    "user revoke-role": "kvstore user revoke-role developer shop",
    "user delete": "kvstore user delete developer",
    "role revoke-permission": "kvstore role revoke-permission shop --prefix config/shop/",
    "role delete": "kvstore role delete shop",
    "doctor": "kvstore doctor --cluster",
    "top": "kvstore top --once",
    "status": "kvstore status --endpoints 127.0.0.1:2379,127.0.0.1:22379",
    "endpoint health": "kvstore endpoint health --cluster",
    "endpoint status": "kvstore endpoint status --cluster -w table",
    "endpoint hashkv": "kvstore endpoint hashkv --cluster",
    "endpoint log-level": "kvstore endpoint log-level debug",
    "alarm list": "kvstore alarm list",
    "alarm disarm": "kvstore alarm disarm",
    "compaction": "kvstore compaction 4 --dry-run",
    "defrag": "kvstore defrag --cluster",
    "repair-times": "kvstore repair-times --dry-run",
    "upgrade status": "kvstore upgrade status\nkvstore upgrade status node2\n"
    "kvstore upgrade status --before gateways",
    "upgrade finalize": "kvstore upgrade finalize --dry-run",
    "downgrade validate": "kvstore downgrade validate 3.6",
    "downgrade enable": "kvstore downgrade enable 3.6",
    "downgrade cancel": "kvstore downgrade cancel",
    "backup": "kvstore backup --to ./backups --keep 24",
    "snapshot save": "kvstore snapshot save backup.db",
    "snapshot status": "kvstore snapshot status backup.db -w table",
    "snapshot restore": "kvstore snapshot restore backup.db --data-dir ./restored",
    "recover": "kvstore recover ./survivor --data-dir ./recovered --dry-run",
    "make-mirror": "kvstore make-mirror 10.0.0.9:2379 --prefix config/",
    "import": "kvstore import --from 10.0.0.9:2379 --dry-run",
    "member list": "kvstore member list -w table",
    "member add": "kvstore member add node4 --peer-urls http://10.0.0.4:2380 --learner",
    "member update": "kvstore member update 7d3f9b2c41e8a605 --peer-urls http://10.0.0.5:2380",
    "member promote": "kvstore member promote 7d3f9b2c41e8a605",
    "move-leader": "kvstore move-leader 7d3f9b2c41e8a605",
    "member remove": "kvstore member remove 7d3f9b2c41e8a605 --dry-run",
    "member replace": "kvstore member replace node4 --dry-run",
    "init cluster": "kvstore init ./prod n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3",
    "serve": "kvstore serve --config-file prod/n1/kvstore.yaml",
    "init client": "kvstore init client ./prod shop --read config/shop/ --expires 90d",
    "init renew": "kvstore init renew ./prod",
    "init rotate-ca": "kvstore init rotate-ca ./prod",
    "init revoke": "kvstore init revoke ./prod apiserver",
    "init member": "kvstore init member ./prod n4=10.0.0.4",
    "init reset-password": "kvstore init reset-password prod/n1/data \\\n"
    "  --password-stdin < password.txt",
    "cluster": "kvstore cluster --client-ports 4001,4002,4003 --peer-ports 5001,5002,5003",
    "version": "kvstore version",
    "options": "kvstore options",
    "completion": "source <(kvstore completion bash)",
    "help": "kvstore help rollout start\nkvstore help renew certificates",
}
"""A group shows its first example. ``test_help_examples.py`` runs all, in this order."""


def example_section(ctx: click.Context) -> str:
    """Return the example of a command or group with its heading, or an empty string."""
    path: list[str | None] = []
    while ctx.parent is not None:
        path.insert(0, ctx.command.name)
        ctx = ctx.parent
    for name, example in EXAMPLES.items():
        if name.split()[: len(path)] == path:
            return "\n  ".join(["Example:", *example.splitlines()])
    return ""


class CommandWithExample(click.Command):
    """A command whose help ends with its example."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Add the example without wrapping it, so that it can be copied."""
        super().format_epilog(ctx, formatter)
        formatter.write(f"\n{example_section(ctx)}\n")
