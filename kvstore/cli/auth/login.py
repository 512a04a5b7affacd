"""``kvstore login`` and ``kvstore logout``. See ``member/console/command_login.py``."""

import secrets
import sys
import time
from pathlib import Path
from typing import Final

import click
import msgspec

from kvstore.cli.common import passwords, sessions
from kvstore.cli.common.escaping import escape_text
from kvstore.cli.common.global_options import (
    ClientCommand,
    anonymous_command,
    current_options,
)
from kvstore.cli.common.sessions import Session
from kvstore.client import Client, UnreachableError
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.shared.issuers.command_login import (
    PATH,
    CodeLogin,
    Grant,
    Logout,
    Methods,
    PasswordLogin,
    challenge_of,
)
lazy from kvstore.cli.auth import browser

_UNSUPPORTED: Final = "sessions need a member of kvstore 0.15.0 or later, at its client port"
_UNSUPPORTED_HINT: Final = "with etcd or an older member, pass --user to each command"


@click.command(cls=ClientCommand, forms=("simple",))
@click.argument("name", required=False)
@click.option("--password-stdin", is_flag=True, help="Read the password from standard input.")
@click.option("--no-browser", is_flag=True, help="Print the link, and ask for the browser's code.")
@click.option(
    "--console-url",
    metavar="URL",
    help="The console's address for single sign-on, such as a proxy's.  [default: an endpoint]",
)
@anonymous_command
def login(
    client: Client,
    name: str | None,
    console_url: str | None,
    *,
    password_stdin: bool,
    no_browser: bool,
) -> None:
    """Log in for 12 hours, with a password or single sign-on.

    With NAME, this asks for that user's password. Without it, you sign in in a browser if the
    cluster has single sign-on. Later commands for the same endpoints and CA act as you, unless they
    have a user or a token. run, render, agent, gateway and 'service register' never use a session.
    """
    options = current_options()
    if console_url and not console_url.startswith(("http://", "https://")):
        raise click.UsageError("--console-url must begin with https:// or http://")
    _create_directory()
    methods = _post(client, "methods", None, Methods)
    if not methods.authentication:
        raise click.ClickException("authentication is off, so commands need no login")
    has_password = bool(name or options.user or password_stdin or not methods.issuers)
    if has_password:
        grant = _log_in(client, _credentials(name, from_stdin=password_stdin))
    else:
        grant = _sign_in(client, console_url or _console_of(client, methods), no_browser=no_browser)
    previous = _overlapping(client)
    urls, trust = sessions.urls_of(client), sessions.trust_of(client)
    now = time.time()  # noqa: TID251 - the file outlives this process
    expires_at = now + grant.seconds
    sessions.save(Session(urls, trust, grant.user, has_password, grant.token, expires_at))
    for failure in _end(client, previous):
        print(f"warning: {failure}", file=sys.stderr)
    _delete_expired(now)
    print(f"Logged in as {escape_text(grant.user)} for {grant.seconds / 3600:g} hours")
    if options.user or options.token or options.token_file:
        print(
            "warning: a user or token in an option, a variable or the configuration file takes "
            "precedence over this session; omit it from later commands",
            file=sys.stderr,
        )


@click.command(cls=ClientCommand, forms=("simple",))
@anonymous_command
def logout(client: Client) -> None:
    """End the session from 'kvstore login'."""
    current = _overlapping(client)
    if failures := _end(client, current):
        raise click.ClickException("; ".join(failures))
    for session in current.values():
        print(f"Logged out {escape_text(session.user)}")
    if not current:
        print(f"Not logged in at {', '.join(sessions.urls_of(client))}")


def _create_directory() -> None:
    """Fail before the person has typed anything, if the session could not be stored."""
    try:
        sessions.directory().mkdir(0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise click.ClickException(
            f"cannot store a session: {error}; set XDG_STATE_HOME to a writable directory"
        ) from error


def _credentials(name: str | None, *, from_stdin: bool) -> PasswordLogin:
    options = current_options()
    configured, password = options.user or "", options.password
    if password is None and ":" in configured:
        configured, _, password = configured.partition(":")
    name = name or configured
    if not name:
        if not sys.stdin.isatty():
            raise click.UsageError("name the user: kvstore login NAME --password-stdin")
        name = str(click.prompt("User", err=True))
    # A configured user's password is never tried for another user.
    if from_stdin or password is None or configured not in ("", name):
        password = passwords.read_password(name, from_stdin=from_stdin)
    return PasswordLogin(name, password)


def _log_in(client: Client, credentials: PasswordLogin) -> Grant:
    try:
        return _post(client, "password", credentials, Grant)
    except KvError as error:
        if ErrorKind.AUTH_FAILED.matches(error):
            error.hint = "check the name and the password"
        raise


def _console_of(client: Client, methods: Methods) -> str:
    """Return the address of the member that has just responded."""
    url = client.transport.order.current[0].url
    if not methods.has_console:
        raise click.ClickException(
            f"single sign-on needs the console, but {url} has --enable-ui=false; name another "
            "member with --console-url, or use a password with 'kvstore login NAME'"
        )
    return url


def _sign_in(client: Client, console: str, *, no_browser: bool) -> Grant:
    verifier = secrets.token_urlsafe(32)
    is_local = not no_browser and browser.has_browser()
    obtain = browser.received_code if is_local else browser.pasted_code
    code = obtain(console.rstrip("/").removesuffix("/ui"), challenge_of(verifier))
    return _post(client, "code", CodeLogin(code, verifier), Grant)


def _overlapping(client: Client) -> dict[Path, Session]:
    """Return the sessions that share an endpoint and the CAs with a client."""
    urls, trust = set(sessions.urls_of(client)), sessions.trust_of(client)
    return {
        path: session
        for path, session in sessions.stored()
        if session.trust == trust and not urls.isdisjoint(session.endpoints)
    }


def _end(client: Client, ended: dict[Path, Session]) -> list[str]:
    """Delete sessions here and in the cluster, and describe those that the cluster still has."""
    failures = []
    for path, session in ended.items():
        path.unlink(missing_ok=True)
        try:
            with client.clone(session.endpoints) as own:
                _post(own, "end", Logout(session.token), type(None))
        except KvError as error:
            failures.append(
                f"the session of {escape_text(session.user)} was deleted from this machine, but "
                f"a copy would work until it expires: {error}"
            )
    return failures


def _delete_expired(now: float) -> None:
    for path, session in sessions.stored():
        if session.expires_at < now:
            path.unlink(missing_ok=True)


def _post[T](client: Client, action: str, request: object, response: type[T]) -> T:
    """Send a request to an endpoint that has sessions. During an upgrade, only some do.

    Raises:
        KvError: The request was rejected, or no endpoint supports it.
    """
    transport, body = client.transport, msgspec.json.encode(request)
    unreachable = []
    # The first attempt has the client's usual failover.
    for only in (None, *transport.endpoints):
        try:
            content = run(transport.request(PATH + action, body, safe=True, only=only))
            return msgspec.json.decode(content, type=response)
        except UnreachableError as error:
            if only is None:
                raise
            unreachable.append(f"; {error.message}")
        except KvError as error:
            if not is_unknown_call(error):
                raise
        except msgspec.DecodeError:
            continue
    raise KvError(Code.UNIMPLEMENTED, _UNSUPPORTED + "".join(unreachable), hint=_UNSUPPORTED_HINT)
