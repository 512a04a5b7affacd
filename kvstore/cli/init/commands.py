"""The ``kvstore init`` command group and its default command, ``cluster``."""

import secrets
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import click

from kvstore.changes.grants import Grants
from kvstore.cli.admin.members import wait_option
from kvstore.cli.auth.access_options import (
    access_options,
    check_hosts,
    print_grants,
    warn_if_unenforced,
)
from kvstore.cli.common import global_options, passwords, pflag
from kvstore.cli.init import installation
from kvstore.client import Client
from kvstore.client import config as client_config
from kvstore.client.config import BACKUP_KEY_FILE, BACKUP_PUBLIC_KEY_FILE
from kvstore.errors import ConfigError, UnknownOutcomeError
from kvstore.health.models import MemberHealth
from kvstore.member.config.urls import have_common_url
from kvstore.provisioning import (
    backup_key,
    browser_ca,
    client_folders,
    files,
    git_ignore,
    member_folders,
    revocation,
    rotation,
)
from kvstore.provisioning.addresses import (
    SYNTAX,
    MemberAddress,
    check_name,
    is_member_address,
    parse_members,
    parse_names,
)
from kvstore.provisioning.inheritance import inherited_settings, needed_paths
from kvstore.provisioning.joining import JoiningMember
from kvstore.provisioning.ledger import LEDGER_FILE, Ledger, client_holder, is_client
from kvstore.store.auth.passwords import SALT_BYTES, check_password_length, hash_password
from kvstore.store.auth.store import ROOT
from kvstore.tools.authority import (
    CA_DAYS,
    CA_FILE,
    CA_KEY_FILE,
    CRL_FILE,
    NEXT_CA_FILE,
    PEER_NAME,
    PREVIOUS_KEY_FILE,
    SERVER_NAME,
    Authority,
    certificates_in,
)
from kvstore.tools.membership.new_machine import Succession
from kvstore.tools.membership.replace import current_members
from kvstore.tools.service_role import granted_roles, with_services
from kvstore.util import quoting
from kvstore.util.durations import whole_seconds
from kvstore.util.quoting import counted
lazy from kvstore.member.node.root_reset import request_path
lazy from kvstore.tools.doctor.diagnose import diagnose

BCRYPT_COST: Final = 10

_PATH: Final = click.Path(file_okay=False, path_type=Path)


def _directory(_context: object, _parameter: object, text: str | None) -> Path | None:
    """Convert DIR, and reject a member in its place."""
    if text is None:
        # The shell is completing an unfinished command.
        return None
    if is_member_address(text) and not (Path(text) / CA_FILE).exists():
        raise click.UsageError(
            f"DIR is missing: put a directory, such as ./prod, before the member {text}. For a "
            f"directory of that name, write ./{text}"
        )
    return Path(text)


_directory_argument = click.argument(
    "directory", metavar="DIR", type=click.Path(file_okay=False), callback=_directory
)
_days_option = click.option(
    "--days",
    type=click.IntRange(1, CA_DAYS),
    help="Lifetime of the certificates, which is remembered for their renewal. [default: the "
    "cluster's; in a new cluster, as long as the CA]",
)
_encrypt_option = click.option(
    "--encrypt",
    is_flag=True,
    help="Give each member its own key to encrypt its data directory, and a new cluster a key "
    "for its backups.",
)
_names_option = click.option(
    "--tls-san",
    "names",
    metavar="NAME",
    multiple=True,
    help="Add a host name or IP address, such as a load balancer's, to the server certificates.",
)
_client_certs_option = click.option(
    "--client-certs", is_flag=True, help="Also accept certificates from 'init client --cert'."
)
_KEY_ADVICE: Final = (
    f"Keep a copy of each {files.KEY_FILE}, and move it or the data directory to another volume."
)
_OWN_NAMES: Final = (
    *(CA_FILE, CA_KEY_FILE, NEXT_CA_FILE, PREVIOUS_KEY_FILE, CRL_FILE, browser_ca.FILE),
    *(BACKUP_KEY_FILE, BACKUP_PUBLIC_KEY_FILE, LEDGER_FILE, files.ADMIN_FILE),
    *(files.CLIENTS, member_folders.REPLACED),
)
"""The names in a cluster's directory, other than its members'."""


class _InitGroup(pflag.FlagsGroup):
    """A command group that defaults to ``cluster``, and reports file errors."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert ``cluster`` if no command is given."""
        if args and args[0] not in (*self.commands, "-h", "--help"):
            args = ["cluster", *args]
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command."""
        try:
            return super().invoke(ctx)
        except OSError as error:
            if error.filename is None:
                raise
            raise click.ClickException(f"{error.filename}: {error.strerror}") from error


@click.group(cls=_InitGroup)
def init() -> None:
    """Generate and maintain the files of a secure cluster.

    Without a command, this runs 'cluster': kvstore init ./prod n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
    """


@init.command()
@_directory_argument
@click.argument("addresses", metavar=f"{SYNTAX}…", nargs=-1, required=True)
@_days_option
@click.option(
    "--from",
    "source",
    metavar="OLD_DIR",
    type=_PATH,
    help="Move a cluster to new addresses: reuse its CA, admin credentials and clients.",
)
@_names_option
@_encrypt_option
@_client_certs_option
def cluster(
    directory: Path,
    addresses: tuple[str, ...],
    days: int | None,
    source: Path | None,
    names: tuple[str, ...],
    **switches: bool,
) -> None:
    """Write a CA, a folder for each member, and an admin configuration.

    The cluster has TLS, authentication and automatic compaction. This works offline, and never
    overwrites a file. CLIENT_PORT defaults to 2379, and PEER_PORT to CLIENT_PORT + 1.
    """
    members = parse_members(addresses)
    ledger = Ledger(directory) if source is None else Ledger.load(source).moved_to(directory)
    ledger.remember_days(days)
    options = _member_options(source, ledger.days(), names, **switches)
    settings = {
        "initial-cluster": ",".join(f"{each.name}={each.url(each.peer_port)}" for each in members),
        "initial-cluster-token": f"kvstore-{secrets.token_hex(8)}",
    }
    if source is None:
        authority, password = Authority.create(), secrets.token_hex(20)
        credentials = {"user": ROOT, "password": password}
        settings["initial-root-password-hash"] = _hash(password)
    else:
        authority, admin = Authority.load(source), _admin_settings(source)
        if authority.has_predecessor:
            raise ConfigError(f"{source} is rotating its CA; complete 'kvstore init rotate-ca'")
        kept = (*client_config.IDENTITIES, "password")
        credentials = {name: admin[name] for name in kept if name in admin}
        # Without the recovered data, a member must fail instead of creating an empty cluster.
        settings["initial-cluster-state"] = "existing"
    endpoints = [member.url(member.client_port) for member in members]
    contents = {
        directory / CA_FILE: authority.certificate_pem,
        directory / CA_KEY_FILE: authority.key_pem,
        directory / files.ADMIN_FILE: files.client_file(endpoints, credentials),
        directory / LEDGER_FILE: ledger.encode(),
        directory / CRL_FILE: b"",
        directory / browser_ca.FILE: b"",
        **backup_key.key_files(directory, source, is_needed=options.encrypt),
    }
    if source is not None:
        if (source / CRL_FILE).exists():
            contents[directory / CRL_FILE] = (source / CRL_FILE).read_bytes()
        contents |= client_folders.copies(source, directory, endpoints)
        if public_key := contents.get(directory / BACKUP_PUBLIC_KEY_FILE):
            for old in files.client_folders(source):
                path = directory / old.relative_to(source) / BACKUP_PUBLIC_KEY_FILE
                contents.setdefault(path, public_key)
    for member in members:
        folder = _member_folder(directory, member.name)
        if folder.exists():
            raise ConfigError(f"{folder} already exists; nothing was changed")
        keys = member_folders.former_keys(source, member.url(member.peer_port)) if source else []
        own = _inheriting(options, source, member.name, member) if source else options
        contents |= files.member_files(folder, member, authority, own, settings, keys)
    with files.creating(contents):
        git_ignore.create(directory, (*_OWN_NAMES, *(member.name for member in members)))
    folders = [directory / member.name for member in members]
    revocation.publish(ledger, folders, new=folders)
    browser_ca.publish(directory, is_new=True)
    print(f"Created {directory}. Keep {CA_KEY_FILE} and {files.ADMIN_FILE} private.")
    if options.encrypt:
        print(_KEY_ADVICE)
    if directory / BACKUP_KEY_FILE in contents:
        print(f"Backups are encrypted. Keep a copy of {BACKUP_KEY_FILE}, which restores them.")
    if source is not None:
        print("Stop the old members, and fill each folder from their data directories:")
        for member in members:
            option = _config_option(directory / member.name)
            if files.has_setting(source, "encryption-key-file"):
                option += " --decryption-key-file OLD_KEY_FILE…"
            print(f"  kvstore recover OLD_DATA_DIR… --bump-revision 0 {option}")
        print("If only a backup is left, use 'kvstore recover --from-backup' on one member.")
        for folder in files.client_folders(directory):
            print(f"Copy {folder} to the client's machine.")
    print("Copy each member's folder to its machine, and start it there:")
    for member in members:
        print(f"  kvstore serve {_config_option(directory / member.name)}")
    if source is None and len(members) > 1:
        print("The cluster forms once all of them have started.")
    if source is None and installation.have_own_machines(members):
        print("Or install and start them under systemd, with the release archive in this folder:")
        for command in installation.commands(directory, members):
            print(f"  {command}")
    print(f"Then check the cluster:\n  {_admin_command(directory, 'doctor')}")
    if source is None:
        command = _admin_command(directory, "policy set config/ --keep-history 90d --quota 100MB")
        print(
            f"History is compacted after 24 hours. Keep your configuration's longer:\n  {command}"
        )
    print(f"For the console, add {directory / browser_ca.FILE} to your browser, not {CA_FILE}.")
    print(f"The certificates expire on {_expiry(folders[0] / files.PEER_FILE)}.")


@init.command()
@_directory_argument
@click.argument("address", metavar=SYNTAX)
@click.option("--replica", is_flag=True, help="Add it as a read replica, which never votes.")
@click.option(
    "--replace",
    "old_name",
    metavar="NAME|MEMBER_ID",
    help="Remove this lost member first, and promote the new one once it has caught up.",
)
@wait_option
@_days_option
@_names_option
@_encrypt_option
@_client_certs_option
def member(
    directory: Path,
    address: str,
    days: int | None,
    names: tuple[str, ...],
    *,
    replica: bool,
    old_name: str | None,
    wait_seconds: float,
    **switches: bool,
) -> None:
    """Write a new member's folder, and add it to the running cluster as a learner.

    If the cluster is already waiting for a member at this address, only the folder is written.
    It also gets the --tls-san, --encrypt, --client-certs and settings of the other folders in DIR.

    With --replace, the old member's certificates are revoked, and the name and address may stay
    the same. If the command is interrupted, run it again.
    """
    [parsed] = parse_members([address])
    authority, folder = Authority.load(directory), _member_folder(directory, parsed.name)
    options = _member_options(directory, days or Ledger.load(directory).days(), names, **switches)
    options = _inheriting(options, directory, old_name or parsed.name, parsed)
    instructions = (
        f"Copy {folder} to its machine, and start it there:\n"
        f"  kvstore serve {_config_option(folder)}"
    )
    if options.encrypt:
        instructions += f"\n{_KEY_ADVICE}"
        if not (directory / BACKUP_PUBLIC_KEY_FILE).exists():
            instructions += "\nBackups of an encrypted store need --encrypt-to or --plaintext."
    git_ignore.add(directory, folder.name)
    with _admin_client(directory) as admin:
        joining = JoiningMember(admin, folder, parsed, authority, options, is_replica=replica)
        if old_name is None:
            added = joining.add()
            _print_member_expiry(folder)
            print(f"Added member {added.ID:x}. {instructions}")
            if added.isLearner and not added.isReplica:
                command = _admin_command(directory, f"member promote {added.ID:x}")
                print(f"Then let it vote:\n  {command}")
        else:
            endpoints = _admin_settings(directory)["endpoints"].split(",")
            new = joining.take_place_of(old_name, endpoints)
            _print_member_expiry(folder)
            Succession(admin, new, wait_seconds, instructions, on_progress=click.echo).run()
    print(f"Add {parsed.url(parsed.client_port)} to the endpoints of clients that lack it.")


def _print_member_expiry(folder: Path) -> None:
    if (path := folder / files.PEER_FILE).exists():
        click.echo(f"The certificates in {folder} expire on {_expiry(path)}.")


def _expiry(path: Path) -> str:
    return f"{certificates_in(path)[0].not_valid_after_utc:%Y-%m-%d}"


@init.command()
@_directory_argument
@click.argument("name")
@access_options
@click.option(
    "--role",
    "roles",
    metavar="ROLE",
    multiple=True,
    help="Give the client this role in the running cluster. Repeat for more.",
)
@click.option("--expires", metavar="DURATION", help="Lifetime of the token, such as 90d.")
@click.option(
    "--cert", is_flag=True, help="Write a certificate for the user NAME instead of a token."
)
@_days_option
def client(
    directory: Path,
    name: str,
    roles: tuple[str, ...],
    expires: str | None,
    days: int | None,
    *,
    read: list[bytes],
    write: list[bytes],
    services: tuple[str, ...],
    hosts: tuple[str, ...],
    cert: bool,
) -> None:
    """Write a client configuration to DIR/clients/NAME.

    With --service, --read, --write or --role, this creates the token NAME, and writes it to the
    file 'token'. Otherwise, it works offline and the configuration has no credentials. --cert is
    for gRPC clients that cannot send a token, such as kube-apiserver.
    """
    check_name(name)
    grants = Grants(roles, read, write)
    check_hosts(services, hosts)
    if cert and expires is not None:
        raise click.UsageError("--expires: applies to tokens; use --days for a certificate")
    if services:
        with _admin_client(directory) as admin:
            grants = with_services(admin, grants, services, hosts)
    if cert:
        _certificate_client(directory, name, grants, days)
    else:
        _token_client(directory, name, grants, expires)
    if services:
        print_grants(grants)


def _token_client(directory: Path, name: str, grants: Grants, expires: str | None) -> None:
    ttl = 0 if expires is None else whole_seconds(expires) or -1
    if ttl < 0 or (ttl and not any(grants)):
        raise click.UsageError(
            "--expires: requires --role, --read or --write, and a positive duration, such as 90d"
        )
    endpoints = _admin_settings(directory)["endpoints"].split(",")
    path = directory / files.CLIENTS / name / files.CLIENT_CONFIG_FILE
    token_path = path.with_name(files.TOKEN_FILE)
    contents = {
        path: files.client_file(endpoints, {"token-file": token_path.name} if any(grants) else {}),
        path.with_name(CA_FILE): (directory / CA_FILE).read_bytes(),
        **backup_key.client_copy(directory, path.parent),
    }
    if any(grants):
        contents[token_path] = b""
    # The files come first, so that no token is created that cannot be stored.
    with files.creating(contents):
        if any(grants):
            with _admin_client(directory) as admin, granted_roles(admin, name, grants) as granted:
                warn_if_unenforced(admin)
                try:
                    token = admin.token_create(name, granted, ttl).token
                except UnknownOutcomeError as error:
                    error.hint = "if 'kvstore token list' shows the token, revoke it and retry"
                    raise
            files.replace(token_path, f"{token}\n".encode())
    print(f"Copy {path.parent} to the client's machine, and set:")
    print(f"  KVSTORE_CONFIG={quoting.command(str(path))}")


def _certificate_client(directory: Path, name: str, grants: Grants, days: int | None) -> None:
    if name in (PEER_NAME, SERVER_NAME):
        raise ConfigError(f"the name {name} is reserved for members; choose another")
    authority, ledger = Authority.load(directory), Ledger.load(directory)
    ledger.remember_days(days, [client_holder(name)])
    path = directory / files.CLIENTS / name / files.CLIENT_FILE
    contents = {
        path: authority.issue(name, (), ledger.days(client_holder(name))),
        path.with_name(CA_FILE): authority.certificate_pem,
    }
    with files.creating(contents):
        if any(grants):
            with _admin_client(directory) as admin, granted_roles(admin, name, grants) as roles:
                warn_if_unenforced(admin)
                for role in set(roles) - {ROOT}:
                    admin.role_get(role)
                if name not in admin.user_list().users:
                    admin.user_add(name, no_password=True)
                elif others := sorted(set(admin.user_get(name).roles) - set(roles)):
                    raise ConfigError(
                        f"the user {name} already exists, so the certificate would also have the "
                        f"roles: {', '.join(others)}. Choose another name, or list them with --role"
                    )
                for role in roles:
                    admin.user_grant_role(name, role)
    ledger.record_folder(path.parent)
    ledger.save()
    print(f"Copy {path.parent} to the client's machine. Over gRPC, it acts as the user {name}:")
    print(f"  --etcd-cafile={CA_FILE} --etcd-certfile={path.name} --etcd-keyfile={path.name}")
    print(f"The certificate expires on {_expiry(path)}.")
    if not files.has_setting(directory, "client-cert-auth"):
        print(f"Add these lines to each member's {files.MEMBER_FILE}, and restart one at a time:")
        for setting, value in files.CLIENT_CERT_SETTINGS.items():
            print(f"  {setting}: {str(value).lower()}")
        if files.has_setting(directory, "peer-crl-file"):
            print(f"  client-crl-file: {CRL_FILE}")


@init.command()
@_directory_argument
@click.argument("folders", metavar="[FOLDER…]", nargs=-1, type=_PATH)
@_days_option
@_names_option
def renew(
    directory: Path, folders: tuple[Path, ...], days: int | None, names: tuple[str, ...]
) -> None:
    """Replace the certificates and keys of members and clients.

    By default, this renews all folders in DIR, and --days then becomes the cluster's default.
    Running members use the new files for their next connection.
    """
    authority, members = Authority.load(directory), files.member_folders(directory)
    if not folders and not members:
        raise ConfigError(f"{directory} contains no member folder; pass the folders after DIR")
    chosen = folders or (*members, *files.client_folders(directory))
    ledger = Ledger.load(directory)
    ledger.remember_days(days, map(ledger.holder_of, folders) if folders else None)
    for path in rotation.reissue(authority, ledger, chosen, parse_names(names)):
        print(f"Renewed {path} until {_expiry(path)}")
    if ignore := git_ignore.create_if_missing(
        directory, (*_OWN_NAMES, *(folder.name for folder in members))
    ):
        print(f"Wrote {ignore}. It does not remove keys that Git already tracks.")
    members += [each for each in folders if (each / files.PEER_FILE).exists()]
    for path in revocation.publish(ledger, members):
        print(f"Wrote {path}")
    browser_ca.publish(directory, members)
    print("If a member or client runs from a copy of its folder, copy its files there.")
    if days is None and ledger.days() < CA_DAYS:
        print(
            f"This cluster's certificates last {counted(ledger.days(), 'day')}. To make them last "
            f"as long as the CA, renew them with --days={CA_DAYS}."
        )


@init.command()
@_directory_argument
@click.argument("name")
@click.option("--force", is_flag=True, help="Do not check that the member has been removed.")
def revoke(directory: Path, name: str, *, force: bool) -> None:
    """Revoke all certificates of a removed member or a client.

    This adds them to crl.pem, and moves the folder aside. Copy crl.pem to every member afterward.
    If a member and a client have the same name, write clients/NAME for the client.
    """
    Authority.load(directory)
    ledger = Ledger.load(directory)
    holder = next((it for it in (name, client_holder(name)) if it and it in ledger.holders), None)
    if holder is None:
        raise ConfigError(
            f"{directory} has no certificate for {name}; for a token, use 'kvstore token revoke'"
        )
    folder = directory / holder
    if not force and not is_client(holder):
        _check_removed(folder)
    count = ledger.revoke(holder)
    ledger.save()
    if count:
        print(f"Revoked {counted(count, 'certificate')} of {holder}.")
    else:
        print(f"The certificates of {holder} are already revoked.")
    if folder.exists():
        print(f"Moved {folder} to {member_folders.move_aside(folder)}.")
    revocation.publish(ledger)
    browser_ca.publish(directory)
    revocation.warn_until_copied(ledger, holder)
    if is_client(holder):
        command = _admin_command(directory, f"user delete {folder.name}")
        print(f"To end its open connections' access too, run:\n  {command}")


def _check_removed(folder: Path) -> None:
    """Raise ``ConfigError`` if a folder's member is in the cluster, even if it has not started."""
    config = member_folders.config_of(folder)
    urls = config.own_peer_urls if config else ()
    with _admin_client(folder.parent) as admin:
        for row in current_members(admin):
            if row.name == folder.name or (not row.name and have_common_url(urls, row.peerURLs)):
                raise ConfigError(
                    f"{folder.name} is still a member; run 'kvstore member remove {row.ID:x}' first"
                )


@init.command("rotate-ca")
@_directory_argument
@click.argument("step", type=click.Choice(rotation.STEPS), default=rotation.STEPS[0])
@_days_option
@click.option("--force", is_flag=True, help="Do not check the running members first.")
def rotate_ca(directory: Path, step: str, days: int | None, *, force: bool) -> None:
    """Replace the CA without downtime, in three steps.

    'trust' adds a new CA to every ca.pem and crl.pem, 'issue' replaces all certificates, and
    'finish' removes the old CA. Copy the changed files after each step. The next one checks that
    members have them.
    """
    members = None if force or step == "trust" else _members(directory)
    steps = rotation.Rotation(directory, members)
    if step == "issue":
        paths = steps.issue(days)
    else:
        paths = steps.trust() if step == "trust" else steps.finish()
    for path in paths:
        is_certificate = path.name not in (CA_FILE, CRL_FILE)
        print(f"Wrote {path}, valid until {_expiry(path)}" if is_certificate else f"Wrote {path}")
    browser_ca.publish(directory)
    for folder in steps.skipped:
        print(f"Skipped {folder}: the cluster has no member of that name. Delete it.")
    print("Copy these files to the members and clients. Neither needs a restart.")
    command = quoting.command("kvstore", "init", "rotate-ca", str(directory))
    advice = {
        "trust": f"Restart clients that do not reload {CA_FILE}. Then run:\n  {command} issue",
        "issue": f"Once every client uses its new certificate, run:\n  {command} finish",
        "finish": "Each member then rejects new connections with certificates from the old CA.",
    }
    print(advice[step])


def _members(directory: Path) -> Sequence[MemberHealth]:
    with _admin_client(directory) as admin:
        diagnosis = diagnose(admin, cluster=False)
    if not diagnosis.members:
        raise ConfigError(
            f"cannot check the members: {diagnosis.endpoints[0].error}; fix that, or pass --force"
        )
    return diagnosis.members


def _member_options(
    source: Path | None, days: int, names: Sequence[str], *, encrypt: bool, client_certs: bool
) -> files.MemberOptions:
    """Combine the options with those that the existing members in ``source`` have."""
    hosts = parse_names(names)
    if source is not None:
        hosts += rotation.additional_names(source, Authority.load(source))
        encrypt = encrypt or files.has_setting(source, "encryption-key-file")
        client_certs = client_certs or files.has_setting(source, "client-cert-optional")
    return files.MemberOptions(days, hosts, encrypt, client_certs, files.NEW_CLUSTER_COMPACTION)


def _inheriting(
    options: files.MemberOptions, source: Path, predecessor: str, member: MemberAddress
) -> files.MemberOptions:
    """Add the settings that a member takes from the folders in ``source``."""
    settings, omitted = inherited_settings(source, predecessor, member.host)
    if omitted:
        print(
            f"These settings are specific to a machine, so set them in the {files.MEMBER_FILE} of "
            f"{member.name} if it needs them: {', '.join(omitted)}."
        )
    if paths := needed_paths(settings):
        print(f"Before {member.name} starts, its machine needs {', '.join(paths)}.")
    return options._replace(settings=settings)


@init.command("reset-password")
@click.argument("data_dir", metavar="DATA_DIR", type=_PATH)
@click.option("--password-stdin", is_flag=True, help="Read the password from standard input.")
def reset_password(data_dir: Path, *, password_stdin: bool) -> None:
    """Reset a lost root password through one member's data directory.

    The member sets the password for the whole cluster when it next starts. This also works for
    clusters that 'kvstore init' did not create.
    """
    path = request_path(str(data_dir))
    if not (path.parent / "wal").is_dir():
        raise ConfigError(f"{data_dir} contains no log; pass a member's --data-dir")
    password = passwords.new_password(ROOT, from_stdin=password_stdin, single_line=True)
    check_password_length(password)
    files.replace(path, _hash(password).encode())
    print("Restart this member to apply the password, and update your client configurations.")


def _hash(password: str) -> str:
    return hash_password(password, secrets.token_bytes(SALT_BYTES), BCRYPT_COST)


def _member_folder(directory: Path, name: str) -> Path:
    if name.casefold() in _OWN_NAMES:
        raise ConfigError(f"the member name {name} is reserved; choose another")
    return directory / name


def _admin_settings(directory: Path) -> dict[str, str]:
    try:
        settings = client_config.from_file(directory / files.ADMIN_FILE)
    except ValueError as error:
        raise ConfigError(str(error)) from error
    if "endpoints" not in settings:
        raise ConfigError(f"{directory / files.ADMIN_FILE} lists no endpoints; add them")
    return settings


def _admin_client(directory: Path) -> Client:
    """Connect to the cluster of this directory, even if the environment names another."""
    arguments = [f"--{name}={value}" for name, value in _admin_settings(directory).items()]
    arguments.append(f"--config={directory / files.ADMIN_FILE}")
    context = global_options.ClientCommand("kvstore").make_context("kvstore", arguments)
    return global_options.connect_service(global_options.shared_values(context.params))


def _config_option(folder: Path) -> str:
    return quoting.command("--config-file", str(folder / files.MEMBER_FILE))


def _admin_command(directory: Path, command: str) -> str:
    return f"KVSTORE_CONFIG={quoting.command(str(directory / files.ADMIN_FILE))} kvstore {command}"
