"""The top-level commands, which ``kvstore --help`` lists without importing them."""

from typing import Final, NamedTuple


class Entry(NamedTuple):
    """A command's ``module:attribute`` in this package, and the first sentence of its help."""

    target: str
    summary: str


SECTIONS: Final = {
    "Servers": {
        "init": Entry("init.commands:init", "Generate and maintain the files of a secure cluster."),
        "serve": Entry("serve.serve:serve", "Run a node, standalone or as a cluster member."),
        "cluster": Entry("serve.cluster:cluster", "Run a local cluster for development."),
    },
    "Keys": {
        "put": Entry("keys.kv:put", "Store VALUE under KEY."),
        "get": Entry("keys.get:get", "Read KEY, or the keys from KEY up to RANGE_END."),
        "del": Entry("keys.kv:delete", "Delete KEY, or the keys from KEY up to RANGE_END."),
        "cp": Entry("keys.copy:cp", "Copy a key, or the keys under a prefix."),
        "mv": Entry("keys.copy:mv", "Rename a key, or the keys under a prefix."),
        "txn": Entry("keys.txn:txn", "Run an atomic transaction from standard input."),
        "watch": Entry("keys.watch:watch", "Watch KEY, or the keys from KEY up to RANGE_END."),
        "tree": Entry("keys.tree:tree", "Print the keys under PREFIX as a tree."),
        "search": Entry("keys.search:search", "Search keys and values for TEXT."),
        "edit": Entry("keys.edit:edit", "Edit the value of KEY, or a whole prefix, in an editor."),
        "history": Entry(
            "keys.history:history", "Show the earlier versions of KEY, and who changed it and why."
        ),
        "undo": Entry("undo:undo", "Undo the last change under PREFIX."),
        "revert": Entry(
            "revert:revert",
            "Undo the changes of one revision, or return a prefix to an earlier state.",
        ),
    },
    "Keys as files": {
        "export": Entry(
            "gitops.export:export", "Export the keys under a prefix to a folder or YAML file."
        ),
        "diff": Entry(
            "gitops.diff:diff",
            "Compare a folder or file with the store, or a prefix with its past.",
        ),
        "apply": Entry("gitops.apply:apply", "Write the keys from a folder or file to the store."),
    },
    "Configuration": {
        "policy": Entry(
            "policy:policy", "Validate, attribute, retain and mask the keys under a prefix."
        ),
        "explain": Entry(
            "explain:explain", "Show where each value of a merged document comes from."
        ),
        "readers": Entry("readers:readers", "Show who reads the configuration under PREFIX."),
        "promote": Entry("promote:promote", "Give one environment the configuration of another."),
        "run": Entry(
            "programs.run:run",
            "Run a command with keys in a file or in variables, and apply their changes.",
        ),
        "render": Entry(
            "programs.render:render",
            "Generate a file from a Jinja template or in a format, and keep it up to date.",
        ),
        "rollout": Entry(
            "rollout.command:rollout",
            "Give a change to instances in steps, and roll it back if they reject it.",
        ),
    },
    "Coordination": {
        "lease": Entry("keys.lease:lease", "Manage leases, which make keys expire."),
        "lock": Entry("keys.lock:lock", "Hold the lock NAME while COMMAND runs."),
        "elect": Entry("keys.lock:elect", "Campaign in election NAME with VALUE, until Ctrl-C."),
    },
    "Services": {
        "service": Entry(
            "services.service:service",
            "Define services, and register and discover their instances.",
        ),
        "gateway": Entry("gateway.commands:gateway", "Run and manage the API gateway."),
        "agent": Entry(
            "services.agent:agent", "Serve configuration and Consul's HTTP API to local services."
        ),
    },
    "Access control": {
        "login": Entry(
            "auth.login:login", "Log in for 12 hours, with a password or single sign-on."
        ),
        "logout": Entry("auth.login:logout", "End the session from 'kvstore login'."),
        "whoami": Entry("auth.access:whoami", "Show who you are, and what you may do."),
        "access": Entry("auth.access:access", "List who may read KEY."),
        "team": Entry("auth.teams:team", "Let a team run its own services without root."),
        "auth": Entry("auth.auth:auth", "Enable or disable authentication."),
        "user": Entry("auth.auth:user", "Manage users and their roles."),
        "role": Entry("auth.roles:role", "Manage roles and their permissions."),
        "token": Entry("auth.tokens:token", "Manage tokens for services."),
        "issuer": Entry("auth.issuers:issuer", "Map JWTs from trusted issuers to roles."),
    },
    "Monitoring": {
        "doctor": Entry(
            "admin.doctor:doctor", "Diagnose problems in the cluster, and suggest fixes."
        ),
        "top": Entry("admin.top:top", "Show the members, and the heaviest clients and prefixes."),
        "status": Entry("admin.endpoint:status", "Show the status of the members."),
        "endpoint": Entry(
            "admin.endpoint:endpoint", "Check the health, status and hash of each endpoint."
        ),
    },
    "Cluster maintenance": {
        "member": Entry("admin.members:member", "Manage cluster membership."),
        "move-leader": Entry(
            "admin.maintenance:move_leader", "Transfer leadership to another member."
        ),
        "alarm": Entry("admin.alarm:alarm", "List and clear alarms, such as NOSPACE."),
        "compaction": Entry(
            "admin.maintenance:compaction", "Discard the key history before a revision."
        ),
        "defrag": Entry(
            "admin.maintenance:defrag", "Defragment each endpoint (a no-op on kvstore)."
        ),
        "repair-times": Entry(
            "admin.maintenance:repair_times", "Correct revision times that are in the future."
        ),
        "upgrade": Entry("admin.upgrade:upgrade", "Follow and finish an upgrade of the members."),
        "downgrade": Entry(
            "admin.maintenance:downgrade", "Prepare a downgrade to the previous minor version."
        ),
    },
    "Backup and migration": {
        "snapshot": Entry("backup.snapshot:snapshot", "Save, verify and restore snapshots."),
        "backup": Entry("backup.backup:backup", "Take verified backups, once or on a schedule."),
        "recover": Entry(
            "backup.recover:recover", "Recover a lost cluster from a backup or a survivor."
        ),
        "import": Entry(
            "migrate.import_:import_", "Import data from an etcd snapshot or a running etcd."
        ),
        "make-mirror": Entry(
            "migrate.make_mirror:make_mirror", "Continuously mirror keys to another cluster."
        ),
    },
    "Other commands": {
        "version": Entry("version:version", "Print the version."),
        "options": Entry("version:options", "List the global options."),
        "completion": Entry("completion.command:completion", "Print a shell completion script."),
        "help": Entry(
            "version:help_", "Describe all commands, show the help for one, or search for WORDS."
        ),
    },
}
"""The commands under each heading of the help."""

COMMANDS: Final = {**section for section in SECTIONS.values()}

EVERYDAY: Final = (
    "cluster", "put", "get", "del", "tree", "edit", "apply", "history", "undo", "run",
    "rollout", "service", "status", "doctor",
)  # fmt: skip
"""The commands that ``--help`` describes. It lists the others by name."""

HIDDEN: Final = {"__complete": Entry("completion.command:complete", "")}
"""Commands that only the completion scripts call."""
