"""Advice for the commands and options that users bring from Consul, etcd v2 and other programs."""

from collections.abc import Collection, Sequence
from typing import Final

_SYNONYMS: Final = (
    ("put", "set", "add", "create"),
    ("list", "ls"),
    ("get", "read", "cat", "show", "info", "inspect", "describe", "status", "timetolive"),
    ("del", "delete", "remove", "revoke", "rm", "deregister", "unregister"),
    ("undo", "revert", "abort", "rollback", "cancel"),
    ("status", "verify"),
    ("cp", "copy"),
    ("mv", "rename"),
    ("keep-alive", "renew"),
    ("serve", "server", "start", "run"),
)
"""Names that other programs use for the same action, with the most likely command first."""

_ROUTE_ADVICE: Final = (
    "store a route with 'kvstore gateway apply -f FILE'; 'kvstore gateway apply --help' has an "
    "example, and 'kvstore gateway get' and 'delete' list and remove routes"
)
_TRYING: Final = ("test", "try", "check", "match", "trace", "explain")
_TRYING_ADVICE: Final = "use 'kvstore gateway explain GET URL' to see how a request is routed"
_RETIRING_ADVICE: Final = (
    "stop its instances and revoke its tokens before you delete its routes; "
    "'kvstore help retire a service' has the steps"
)

_COMMANDS: Final = {
    "check": "use 'etcdctl check perf' or 'etcdctl check datascale', which work with kvstore; "
    "'kvstore endpoint health --cluster' checks that all members respond",
    **dict.fromkeys(
        ("ls", "list", "keys"),
        "use 'kvstore tree [PREFIX]', or 'kvstore get PREFIX --prefix --keys-only' in scripts",
    ),
    "grep": "use 'kvstore search TEXT', which searches keys and values",
    "kv": "omit 'kv', as in 'kvstore get KEY'",
    "kv get": "use 'kvstore get KEY'",
    "kv put": "use 'kvstore put KEY VALUE'",
    "kv delete": "use 'kvstore del KEY'",
    "kv export": "use 'kvstore export PREFIX DIR'",
    "kv import": "use 'kvstore apply FILE', which also reads Consul's exports",
    "config": "use 'kvstore apply FILE --prefix PREFIX' to store configuration, "
    "'kvstore export PREFIX -' to print it, or 'kvstore put KEY VALUE' to set one value",
    "config put": "use 'kvstore apply FILE --prefix PREFIX'",
    "config get": "use 'kvstore export PREFIX -'",
    "config set": "use 'kvstore put KEY VALUE'",
    "operator": "use 'kvstore member list'",
    "catalog": "use 'kvstore service list'",
    "acl": "use 'kvstore role' and 'kvstore token'",
    "session": "use 'kvstore lease' or 'kvstore lock'",
    "join": "use 'kvstore init member' or 'kvstore member add'",
    "force-leave": "use 'kvstore member remove'",
    "leave": "use 'kvstore member remove', or 'kvstore service leave' for an instance",
    **dict.fromkeys(("deregister", "unregister"), "use 'kvstore service deregister'"),
    "maint": "use 'kvstore service drain'",
    "info": "use 'kvstore doctor'",
    "demo": "use 'kvstore cluster', or 'make demo' in a clone of the repository",
    "mkdir": "folders exist implicitly, so use 'kvstore put FOLDER/KEY VALUE'",
    "rmdir": "use 'kvstore del --prefix FOLDER/'",
    **dict.fromkeys(
        ("log", "blame", "audit"),
        "use 'kvstore history KEY', 'kvstore history --prefix PREFIX', or 'kvstore history "
        "--since 1h' for all keys; --author NAME selects one user's changes",
    ),
    **dict.fromkeys(("retire", "decommission"), _RETIRING_ADVICE),
    **dict.fromkeys(("du", "df", "usage", "size"), "use 'kvstore top --once'"),
    "validate": "use 'kvstore policy set PREFIX --schema FILE'",
    **dict.fromkeys(("route", "routes"), _ROUTE_ADVICE),
    **{f"{noun} {verb}": _TRYING_ADVICE for noun in ("route", "routes") for verb in _TRYING},
    "apikey": "use 'kvstore gateway consumer add NAME' for a gateway's API key, "
    "or 'kvstore token create NAME' for access to the store",
}
"""Alternatives to top-level commands, by their first one or two words.

Only words that the search of the help misses, or finds in another sense, belong here.
"""

_EQUIVALENT_OPTIONS: Final = {
    **dict.fromkeys(("recurse", "recursive", "r", "dir"), "--prefix"),
    **dict.fromkeys(("http-addr", "endpoint", "peers", "server", "host", "url"), "--endpoints"),
    **dict.fromkeys(("detailed", "json", "format", "output", "o", "base64"), "--write-out=json"),
    **dict.fromkeys(("ca-file", "ca-path"), "--cacert"),
    **dict.fromkeys(("client-cert", "cert-file"), "--cert"),
    **dict.fromkeys(("client-key", "key-file"), "--key"),
    **dict.fromkeys(("username", "u"), "--user"),
    **dict.fromkeys(("revision", "after-index"), "--rev"),
    **dict.fromkeys(("reason", "comment", "note"), "--message"),
    **dict.fromkeys(("by", "who", "committer"), "--author"),
    "keys": "--keys-only",
    "raw": "--print-value-only",
    "stale": "--consistency=s",
    "quorum": "--consistency=l",
    "session": "--lease",
    "id": "--instance",
    "meta": "--metadata",
    "port": "--address=HOST:PORT",
}
"""Our spelling of other programs' options. It is suggested if the command has that option."""

_OTHER_OPTIONS: Final = {
    **dict.fromkeys(
        ("cas", "modify-index", "swap-with-value", "swap-with-index", "with-value", "with-index"),
        "use 'kvstore txn' for a conditional write",
    ),
    **dict.fromkeys(("acquire", "release"), "use 'kvstore lock'"),
    "type": "to watch, use 'kvstore watch [--prefix] KEY' or 'kvstore service watch NAME'",
    "separator": "use 'kvstore tree' to list folders",
    **dict.fromkeys(
        ("dns", "dns-port", "listen-dns"), "use 'kvstore gateway --listen-dns 127.0.0.1:8600'"
    ),
    **dict.fromkeys(("last", "undo"), "use 'kvstore undo PREFIX' to undo the last change"),
    "role": "use 'kvstore user grant-role USER ROLE' to give a user a role",
    "datacenter": "select the cluster with --endpoints",
    "dev": "use 'kvstore cluster' to run a local cluster",
    "flags": "use Consul's own client with 'kvstore agent'",
}

_RELATED_COMMANDS: Final = {
    "diff": "To compare two prefixes, use 'kvstore explain PREFIX --against OTHER'.",
    "backup": "Each new backup is verified. To verify a file again, use "
    "'kvstore snapshot status FILE'.",
    "import": "To store a configuration file, use 'kvstore apply FILE --prefix PREFIX'.",
    "export": "To print the keys, use 'kvstore export PREFIX -'.",
    "status": "For a prefix, use 'kvstore rollout status PREFIX', which shows its instances and "
    "rollouts. For a service, use 'kvstore service list NAME'.",
    "promote": "To let a learner vote, use 'kvstore member promote MEMBER'.",
    "undo": "To undo a revision, use 'kvstore revert REVISION'.",
}
"""Advice for top-level commands whose name suggests another task."""


def related_command(name: str) -> str:
    """Return advice for a top-level command whose arguments are invalid, or an empty string."""
    return _RELATED_COMMANDS.get(name, "")


def alternative_command(arguments: Sequence[str]) -> str:
    """Return advice for a top-level command that kvstore lacks, or an empty string."""
    return _COMMANDS.get(" ".join(arguments[:2])) or _COMMANDS.get(arguments[0], "")


def alternative_gateway_command(arguments: Sequence[str]) -> str:
    """Return advice for a command that ``kvstore gateway`` lacks, or an empty string."""
    if arguments[0] in ("route", "routes"):
        return alternative_command(arguments)
    if arguments[0] in ("test", "try", "match", "trace"):
        return _TRYING_ADVICE
    return _ROUTE_ADVICE if arguments[0] in ("add", "add-route") else ""


def synonyms_of(name: str) -> list[str]:
    """Return the names that mean the same as a command's, the most likely first."""
    return [*group for group in _SYNONYMS if name in group]


def alternative_option(typed: str, options: Collection[str]) -> str:
    """Return advice for an option that is not among a command's, or an empty string."""
    name = typed.lstrip("-")
    for candidate in (f"--{name}", _EQUIVALENT_OPTIONS.get(name, "")):
        if candidate.partition("=")[0] in options:
            return f"use {candidate}"
    return _OTHER_OPTIONS.get(name, "")
