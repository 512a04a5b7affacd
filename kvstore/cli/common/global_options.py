"""The options shared by all client commands: endpoints, credentials and output format.

They match etcdctl's global flags. A flag takes precedence over its ``KVSTORE_…`` variable, which
takes precedence over its ``ETCDCTL_…`` variable and then the ``--config`` file.
"""

import copy
import functools
import math
import re
import sys
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import click
from click.core import ParameterSource

from kvstore.cli.common import passwords, pflag, sessions
from kvstore.client import Client, Tls, TlsError, UnreachableError
from kvstore.client import config as client_config
from kvstore.client.lowlevel import Bearer, run
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.tools.errors import NoHealthReportError
from kvstore.util.quorum_advice import RESTORE_MAJORITY
lazy from kvstore.tools.doctor.probe import is_leaderless
lazy from kvstore.types import StatusRequest, calls
lazy from kvstore.util.durations import nanoseconds

PREFIXES: Final = ("KVSTORE_", "ETCDCTL_")
"""Environment variable prefixes, in order of precedence."""

DEFAULT_ENDPOINT: Final = "127.0.0.1:2379"
_HTTPS_REQUIRED: Final = "This port requires HTTPS"
"""The start of a TLS port's response to plain HTTP, which has no error code."""
_SLOW_RESPONSE: Final = re.compile(r"no response from [^;]*timed out")
_STATUS_SECONDS: Final = 1.0
"""How long each member may take to report its status, after a request has timed out."""

FORMS: Final = ("simple", "json", "fields", "protobuf", "table")
RESPONSE_FORMS: Final = ("simple", "json", "fields", "protobuf")
"""Output formats for a single response without rows."""
ROW_FORMS: Final = ("simple", "json", "fields", "table")
"""Output formats for responses from several members."""


class GlobalOptions(NamedTuple):
    """The values of the global options."""

    config_path: str | None
    endpoints: tuple[str, ...]
    endpoint_order: str
    command_timeout: float
    user: str | None
    password: str | None
    token: str | None
    token_file: str | None
    cacert: str | None
    cert: str | None
    tls_key: str | None
    insecure_skip_tls_verify: bool
    insecure_transport: bool
    write_out: str
    hex: bool
    debug: bool
    dial_timeout: float
    keepalive_time: float
    keepalive_timeout: float
    max_request_bytes: int
    max_recv_bytes: int
    insecure_discovery: bool
    discovery_srv: str | None
    discovery_srv_name: str | None


class DurationType(click.ParamType[float]):
    """A Go-style duration (``5s``, ``1m30s``), or a number of seconds."""

    name = "duration"

    def __init__(self, minimum: float = -math.inf) -> None:
        self._minimum = minimum

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        """Parse a duration into seconds."""
        try:
            seconds = float(value)
        except ValueError:
            duration_ns = nanoseconds(value)
            # Rounding down could turn a short duration into 0.
            seconds = math.nan if duration_ns is None else -(-duration_ns // 10**6) / 1000
        if math.isnan(seconds):
            self.fail(f"{value!r} is not a duration such as 5s, 500ms or 1m", param, ctx)
        if seconds < self._minimum:
            self.fail(f"must be at least {self._minimum:g}s, not {value!r}", param, ctx)
        return min(seconds, client_config.DURATION_SECONDS_MAX)


class _SecondsType(DurationType):
    """A duration between zero and one day."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        """Parse a duration into seconds."""
        seconds = super().convert(value, param, ctx)
        if not 0 <= seconds <= 24 * 3600:
            self.fail(f"must be between 0s and 24h, not {value!r}", param, ctx)
        return seconds


SECONDS: Final = _SecondsType()


class TtlType(DurationType):
    """A duration in whole seconds, as leases need. Fractions are rounded up."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse a duration into seconds."""
        seconds = super().convert(value, param, ctx)
        try:
            # Not shortened to the longest timeout: the server decides how long a lease may be.
            return int(value)
        except ValueError:
            return math.ceil(seconds)


def _option(*names: str, more_variables: Sequence[str] = (), **settings: Any) -> click.Option:
    variable = names[0].removeprefix("--").replace("-", "_").upper()
    variables = [PREFIXES[0] + variable, *more_variables, PREFIXES[1] + variable]
    return click.Option(names, **{"envvar": variables, **settings})


_DURATION: Final = DurationType()

OPTIONS: Final = (
    _option(
        "--config",
        "config_path",
        metavar="FILE",
        envvar=client_config.CONFIG_VARIABLE,
        help="Client configuration file with endpoints, credentials and TLS settings.",
    ),
    _option(
        "--endpoints",
        multiple=True,
        default=[DEFAULT_ENDPOINT],
        show_default=True,
        help="Comma-separated host:port addresses of members.",
    ),
    _option(
        "--endpoint-order",
        type=click.Choice(client_config.ORDERS),
        default="random",
        envvar="KVSTORE_ENDPOINT_ORDER",
        show_default=True,
        help="How services, such as the gateway, choose an endpoint. Other commands use the first.",
    ),
    _option(
        "--command-timeout",
        "--timeout",
        type=_DURATION,
        more_variables=["KVSTORE_TIMEOUT"],
        default=10.0,
        help="Timeout for each request, such as 5s or 1m.  [default: 10s]",
    ),
    _option(
        "--user",
        metavar="NAME[:PASSWORD]",
        help="User for authentication. Prompts for the password if none is given.",
    ),
    _option(
        "--password",
        help="The user's password. Prefer KVSTORE_PASSWORD: other processes can see arguments.",
    ),
    _option(
        "--token",
        "--auth-jwt-token",
        metavar="TOKEN",
        envvar=["KVSTORE_TOKEN", "KVSTORE_AUTH_JWT_TOKEN", "ETCDCTL_AUTH_JWT_TOKEN"],
        help="A service token or JWT, instead of --user. Prefer KVSTORE_TOKEN.",
    ),
    _option(
        "--token-file",
        metavar="FILE",
        envvar="KVSTORE_TOKEN_FILE",
        help="Read the token from a file, and again when it is replaced.",
    ),
    _option("--cacert", metavar="FILE", help="Trusted CA bundle.  [default: the system's]"),
    _option("--cert", metavar="FILE", help="Client certificate (PEM)."),
    _option("--key", "tls_key", metavar="FILE", help="Private key for --cert (PEM)."),
    _option(
        "--insecure-skip-tls-verify",
        type=bool,
        default=False,
        metavar="",
        help="Do not verify the server's certificate.",
    ),
    _option(
        "--insecure-transport",
        type=bool,
        default=True,
        metavar="",
        help="Use =false to default to https for endpoints without a scheme.",
    ),
    _option(
        "--write-out",
        "-w",
        type=click.Choice(FORMS),
        default="simple",
        show_default=True,
        help="Output format. Only commands that print rows support table.",
    ),
    _option("--hex", type=bool, default=False, metavar="", help="Print keys and values in hex."),
    _option("--debug", type=bool, default=False, metavar="", help="Print these options first."),
    # Accepted for compatibility with etcdctl; see docs/reference/cli.md.
    _option("--dial-timeout", type=_DURATION, default=2.0, hidden=True),
    _option("--keepalive-time", type=_DURATION, default=2.0, hidden=True),
    _option("--keepalive-timeout", type=_DURATION, default=6.0, hidden=True),
    # KVSTORE_MAX_REQUEST_BYTES is a server setting.
    _option(
        "--max-request-bytes", type=int, default=0, hidden=True, envvar="ETCDCTL_MAX_REQUEST_BYTES"
    ),
    _option("--max-recv-bytes", type=int, default=0, hidden=True),
    _option("--insecure-discovery", type=bool, default=True, hidden=True),
    _option("--discovery-srv", "-d", hidden=True, help="Not supported; use --endpoints."),
    _option("--discovery-srv-name", hidden=True, help="Used with --discovery-srv."),
)


class ClientCommand(pflag.FlagsCommand):
    """A command that accepts the global options in addition to its own.

    Args:
        forms: The ``--write-out`` formats that it supports.
    """

    def __init__(self, *args: Any, forms: Sequence[str] = RESPONSE_FORMS, **settings: Any) -> None:
        super().__init__(*args, **settings)
        self.forms = forms

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return the command's own parameters, followed by the global options."""
        return [*super().get_params(ctx), *self._global_options()]

    def _global_options(self) -> list[click.Option]:
        """Return the global options, without the spellings that the command's own options use."""
        own = {*param.opts for param in self.params}
        return [
            option if own.isdisjoint(option.opts) else _without_spellings(option, own)
            for option in OPTIONS
        ]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and complete the global options from the configuration file."""
        rest = super().parse_args(ctx, args)
        if not ctx.resilient_parsing:
            _merge_sources(ctx)
        return rest

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the command's own options, and refer to the global ones."""
        own = [param for param in super().get_params(ctx) if isinstance(param, click.Option)]
        with formatter.section("Options"):
            formatter.write_dl([row for option in own if (row := option.get_help_record(ctx))])
        formatter.write_paragraph()
        formatter.write_text("Global options, such as --endpoints and -w: see 'kvstore options'.")

    def invoke(self, ctx: click.Context) -> Any:
        """Store the global options in the context, and run the command.

        Raises:
            click.UsageError: The command does not support the output format.
        """
        options = shared_values(ctx.params)
        if options.write_out not in self.forms:
            raise click.UsageError(
                f"--write-out: this command supports {', '.join(self.forms)}, "
                f"not {options.write_out}"
            )
        if options.debug:
            _print_options(options)
        _warn_about_ignored_options(ctx, options)
        ctx.obj = options
        return super().invoke(ctx)


_LOCAL_ARGUMENTS: Final = {
    "restore": "file",
    "status": "file",
    "import": "file",
    "recover": "directories",
}
"""The argument with which each of these commands uses only local files."""


def _warn_about_ignored_options(ctx: click.Context, options: GlobalOptions) -> None:
    """Keep a user from believing that a flag chose the cluster or the identity."""
    is_local = ctx.params.get(_LOCAL_ARGUMENTS.get(ctx.command.name or "", ""))
    # A command that reads a backup finds its key through --config.
    config = () if "identities" in ctx.params else (OPTIONS[0],)
    for option in (*config, *_CONFIGURABLE.values()):
        if ctx.get_parameter_source(str(option.name)) is not ParameterSource.COMMANDLINE:
            continue
        if is_local:
            reason = "this command uses only local files"
        elif option.name == "password" and options.password and not options.user:
            reason = "it needs --user"
        else:
            continue
        print(f"warning: {option.opts[0]} is ignored: {reason}", file=sys.stderr)


def _without_spellings(option: click.Option, spellings: set[str]) -> click.Option:
    reduced = copy.copy(option)
    reduced.opts = [spelling for spelling in option.opts if spelling not in spellings]
    assert reduced.opts, f"a command's own option hides the global {option.opts[0]}"
    return reduced


_CONFIGURABLE: Final = {
    name: option for option in OPTIONS for name in client_config.NAMES if f"--{name}" in option.opts
}
"""The options that a configuration file can set, by their names there."""


class Sources(NamedTuple):
    """A command's client settings by source, in order of precedence."""

    flags: dict[str, str]
    variables: dict[str, str]
    file: dict[str, str]


def current_sources() -> Sources:
    """Return the sources of the running command's global options."""
    sources: Sources = click.get_current_context().meta[__name__]
    return sources


def _merge_sources(ctx: click.Context) -> None:
    """Apply the precedence of flags, variables and the file to the parsed parameters."""
    path = ctx.params["config_path"]
    flags, variables = (
        {
            name: _as_typed(ctx.params[str(option.name)])
            for name, option in _CONFIGURABLE.items()
            if ctx.get_parameter_source(str(option.name)) is source
        }
        for source in (ParameterSource.COMMANDLINE, ParameterSource.ENVIRONMENT)
    )
    identities = [name for name in client_config.IDENTITIES if flags.get(name)]
    for name in identities[1:]:
        print(f"warning: --{name} is ignored: --{identities[0]} takes precedence", file=sys.stderr)
    # The variables' credentials are for these endpoints, even if a flag overrides them.
    if endpoints := _CONFIGURABLE["endpoints"].resolve_envvar_value(ctx):
        variables["endpoints"] = ",".join(endpoints.split())
    try:
        file = client_config.from_file(path) if path else {}
    except ValueError as error:
        raise ConfigError(str(error)) from error
    ctx.meta[__name__] = Sources(flags, variables, file)
    merged = client_config.merge(
        flags, variables, file, lambda message: print(f"warning: {message}", file=sys.stderr)
    )
    for name, option in _CONFIGURABLE.items():
        if name in client_config.IDENTITIES:
            ctx.params[str(option.name)] = None if flags.get(name) == "" else merged.get(name)
        elif name in merged and name not in flags and name not in variables:
            value = [merged[name]] if option.multiple else merged[name]
            ctx.params[str(option.name)] = option.type_cast_value(ctx, value)


def shared_values(params: dict[str, Any]) -> GlobalOptions:
    """Remove the global options from a command's parsed parameters, and return them."""
    return GlobalOptions(**{name: params.pop(name) for name in GlobalOptions._fields})


class ClientGroup(pflag.FlagsGroup):
    """A group of client commands."""

    command_class = ClientCommand


def _print_options(options: GlobalOptions) -> None:
    """Print the options as etcdctl does, but with secrets hidden."""
    for option in OPTIONS:
        value = getattr(options, option.name or "")
        flag = "--auth-jwt-token" if option.name == "token" else option.opts[0]
        name = flag.removeprefix("--").replace("-", "_").upper()
        is_own = option.name in ("token_file", "config_path", "endpoint_order")
        prefix = PREFIXES[0] if is_own else PREFIXES[1]
        secret = name in ("PASSWORD", "AUTH_JWT_TOKEN", "USER") and value
        # An endpoint with a password is rejected only later.
        shown = re.sub(r"[^/]*@", "…@", _as_typed(value)) if name == "ENDPOINTS" else value
        print(f"{prefix}{name}={'…' if secret else _as_typed(shown)}", file=sys.stderr)


def _as_typed(value: object) -> str:
    """Format a value as it would be written in an environment variable."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return f"{value:g}s"
    return ",".join(value) if isinstance(value, tuple) else str(value)


def current_options() -> GlobalOptions:
    """Return the global options of the running command."""
    options = click.get_current_context().find_object(GlobalOptions)
    assert options is not None, "the command is not a ClientCommand"
    return options


def client_command[T](function: Callable[..., T]) -> Callable[..., T]:
    """Pass a connected client to a command as its first argument."""
    return _with_client(function, connect)


def service_command[T](function: Callable[..., T]) -> Callable[..., T]:
    """Like ``client_command``, for a service. It must not act as whoever has logged in."""
    return _with_client(function, connect_service)


def anonymous_command[T](function: Callable[..., T]) -> Callable[..., T]:
    """Like ``client_command``, without any credentials."""
    return _with_client(function, connect_anonymously)


def _with_client[T](
    function: Callable[..., T], create: Callable[[GlobalOptions], Client]
) -> Callable[..., T]:
    @functools.wraps(function)
    def command(**options: Any) -> T:
        with create(current_options()) as client:
            try:
                return function(client, **options)
            except KvError as error:
                if not error.hint and _is_timeout(error):
                    error.hint = _leaderless_hint(client)
                if isinstance(error, UnreachableError) or _HTTPS_REQUIRED in error.message:
                    hint = _timeout_hint(error.message) or _config_hint(error.message)
                    error.hint = error.hint or hint
                raise
            except NoHealthReportError as error:
                if hint := _config_hint(error.message):
                    raise NoHealthReportError(f"{error.message}; {hint}") from error
                raise

    return command


def suggest_config(failure: str) -> None:
    """Print the hint for a forgotten configuration, after no endpoint could be used."""
    if hint := _config_hint(failure):
        print(f"hint: {hint}", file=sys.stderr)


def _is_timeout(error: KvError) -> bool:
    """Return whether a member received a request, and it or the client ran out of time."""
    return ErrorKind.TIMEOUT.matches(error) or bool(_SLOW_RESPONSE.search(error.message))


def _leaderless_hint(client: Client) -> str:
    """Return a hint if members respond, but none of them has a leader.

    The client often gives up before the member does, so it has to ask for the cause.
    """
    transport, leaderless = client.transport, []
    seconds = min(_STATUS_SECONDS, transport.timeout_seconds)
    for endpoint in transport.endpoints:
        try:
            status = transport.invoke(calls.STATUS, StatusRequest(), only=endpoint, seconds=seconds)
            if ErrorKind.NO_LEADER.message not in run(status).errors:
                return ""
        except KvError as error:
            # The status needs credentials, which 'kvstore login' does not have yet.
            if isinstance(error, UnreachableError) or not is_leaderless(client, endpoint, seconds):
                continue
        leaderless.append(endpoint.url)
    return f"no leader at {', '.join(leaderless)}: {RESTORE_MAJORITY}" if leaderless else ""


def _timeout_hint(failure: str) -> str:
    """Return a hint if a member received a request, but did not respond in time."""
    if not _SLOW_RESPONSE.search(failure):
        return ""
    return "if the request is large or the cluster is busy, raise --command-timeout"


def _config_hint(failure: str) -> str:
    """Return a hint if the command has none of the settings that a secure cluster needs."""
    options = current_options()
    if options.config_path or options.cacert or options.insecure_skip_tls_verify:
        return ""
    uses_tls = _HTTPS_REQUIRED in failure or any("https://" in it for it in options.endpoints)
    if not uses_tls and options.endpoints != (DEFAULT_ENDPOINT,):
        return ""
    return (
        "for a cluster from 'kvstore init DIR', first run: export KVSTORE_CONFIG=DIR/admin.yaml "
        "(for a service, use its own client.yaml instead)"
    )


def connect(options: GlobalOptions) -> Client:
    """Create a client that uses the session of ``kvstore login``, unless it has other credentials.

    Raises:
        click.UsageError: See ``connect_service``.
    """
    client = connect_service(options)
    if options.user or options.token or options.token_file or _has_named_identity():
        return client
    return sessions.with_session(client)


def _has_named_identity() -> bool:
    """Check for an identity that was turned off, as by ``--user=``, or withheld from plain HTTP."""
    context = click.get_current_context(silent=True)
    sources = context.meta.get(__name__, ()) if context else ()
    return any(name in source for source in sources for name in client_config.IDENTITIES)


def connect_anonymously(options: GlobalOptions) -> Client:
    """Create a client with the endpoints and TLS settings of the global options."""
    return connect_service(options._replace(user=None, token=None, token_file=None))


def connect_service(options: GlobalOptions) -> Client:
    """Create a client from the global options alone, without a session.

    Raises:
        click.UsageError: An endpoint is not a valid URL, or a token or TLS file is unusable.
    """
    if options.discovery_srv:
        raise click.UsageError("--discovery-srv is not supported: list the members in --endpoints")
    tls = Tls(
        ca_file=options.cacert or "",
        cert_file=options.cert or "",
        key_file=options.tls_key or "",
        skip_verification=options.insecure_skip_tls_verify,
    )
    settings: dict[str, Any] = {}
    if options.token or options.token_file:
        try:
            file = "" if options.token else options.token_file or ""
            settings |= Bearer(options.token or "", file).arguments()
        except ValueError as error:
            raise click.UsageError(str(error)) from error
    elif options.user:
        settings["user"], settings["password"] = passwords.parse_login(
            options.user, options.password
        )
    if tls != Tls() or not options.insecure_transport:
        settings["tls"] = tls
    return open_client(",".join(options.endpoints), options.command_timeout, settings)


def open_client(
    endpoints: str, seconds: float, settings: dict[str, Any], prefix: str = "--"
) -> Client:
    """Create a client for comma-separated endpoints.

    Raises:
        click.UsageError: An endpoint is not a valid URL, or a TLS file is unusable.
    """
    urls = [url for url in (part.strip() for part in endpoints.split(",")) if url]
    for url in urls:
        if url.startswith(("unix:", "unixs:")):
            raise click.UsageError(
                f"{url} is a Unix socket, but kvstore needs host:port: add http://HOST:PORT to "
                "the node's --listen-client-urls, or use etcdctl or curl --unix-socket"
            )
    try:
        return Client(urls, seconds, **settings)
    except TlsError as error:
        options = ", ".join(f"{prefix}{name}" for name in ("cacert", "cert", "key"))
        raise click.UsageError(f"{error} ({options})") from error
    except ValueError as error:
        raise click.UsageError(f"--endpoints: {error}") from error
