"""The ``kvstore issuer`` commands."""

from typing import BinaryIO, Final
from urllib.parse import quote

import click
from msgspec.structs import replace

from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option, review_access_change
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import cell, show, show_lines, write_table
from kvstore.cli.common.stdin import read_text
from kvstore.client import Client
from kvstore.errors import ErrorKind
from kvstore.types import (
    ClaimMatch,
    IssuerDeleteRequest,
    IssuerListResponse,
    IssuerSetRequest,
    RoleMapping,
    SignIn,
    TrustedIssuer,
)
from kvstore.util.quoting import command

_FORMS: Final = ("simple", "json")
_UNSETTABLE: Final = ("keys", "keys-ca", "subject-claim", "client-id", "client-secret", "scope")


_subject = click.option(
    "--subject", metavar="PATTERN", default="", help="The JWT's subject. * matches any text."
)
_claims = click.option(
    "--claim",
    "claims",
    metavar="NAME=PATTERN",
    multiple=True,
    help="A claim that must match too, such as ref=refs/heads/main. Repeat for more.",
)


@click.group(cls=ClientGroup)
def issuer() -> None:
    """Map JWTs from trusted issuers to roles."""


@issuer.command("set", forms=_FORMS)
@click.argument("name")
@click.option("--issuer", "iss", metavar="URL", help="The JWTs' 'iss' claim.")
@click.option(
    "--audience",
    "audiences",
    multiple=True,
    help="The JWTs' 'aud' claim. Repeat to accept others.  [default: the client ID]",
)
@click.option("--keys-url", metavar="URL", help="The JWKS.  [default: OpenID Connect discovery]")
@click.option(
    "--keys-file", type=click.File("rb"), help="Store these public keys (JWKS or PEM) instead."
)
@click.option("--keys-ca", type=click.File("rb"), help="The CA to trust for the issuer (PEM).")
@click.option("--subject-claim", metavar="NAME", help="Names the caller.  [default: sub]")
@click.option("--client-id", metavar="ID", help="Let people sign in to the console as this client.")
@click.option(
    "--client-secret-file",
    type=click.File("rb"),
    help="The secret of a confidential client; - for standard input.",
)
@click.option(
    "--scope",
    "scopes",
    multiple=True,
    help="A scope to request at sign-in. Repeat for more.  [default: email, profile]",
)
@click.option(
    "--unset",
    type=click.Choice(_UNSETTABLE),
    multiple=True,
    help="Return a setting to its default. Repeat for more.",
)
@client_command
def set_(
    client: Client,
    name: str,
    iss: str | None,
    audiences: tuple[str, ...],
    *,
    keys_url: str | None,
    keys_file: BinaryIO | None,
    keys_ca: BinaryIO | None,
    subject_claim: str | None,
    client_id: str | None,
    client_secret_file: BinaryIO | None,
    scopes: tuple[str, ...],
    unset: tuple[str, ...],
) -> None:
    """Trust an issuer, or change the given settings and keep the others.

    Its JWTs have no access until 'kvstore issuer map' gives them roles.
    """
    old = next((each for each in client.issuer_list().issuers if each.name == name), None)
    if old is None and not (iss and (audiences or client_id)):
        raise click.UsageError("a new issuer needs --issuer, and --audience or --client-id")
    new = _without(old or TrustedIssuer(name, audiences=[client_id or ""]), unset)
    keys = _read(keys_file, "--keys-file")
    if has_new_keys := keys_url is not None or keys is not None:
        new = replace(new, keys_url=keys_url or "", keys=keys or "")
    new = _with(
        new,
        issuer=iss,
        audiences=list(audiences) or None,
        ca=_read(keys_ca, "--keys-ca"),
        subject_claim=subject_claim,
    )
    secret = _read(client_secret_file, "--client-secret-file")
    if client_id is not None or secret or scopes:
        sign_in = _with(
            new.sign_in or SignIn(),
            client_id=client_id,
            client_secret=secret and secret.strip(),
            scopes=" ".join(scopes).split() or None,
        )
        new = replace(new, sign_in=sign_in)
    # The default audience follows the client, so that the previous client's ID tokens stop working.
    has_default_audience = old and old.sign_in and old.audiences == [old.sign_in.client_id]
    if client_id and has_default_audience and not audiences:
        new = replace(new, audiences=[client_id])
    # Keep the previous signer from signing for a new 'iss' by oversight.
    inherits_keys = not has_new_keys and (new.keys or new.keys_url)
    if old and old.issuer != new.issuer and inherits_keys:
        raise click.UsageError(
            f"the stored keys belong to {cell(old.issuer)}; also give --keys-file or --keys-url, "
            "or '--unset keys' for discovery"
        )
    _store(client, new, f"Issuer {name} set")


def _with[R: (TrustedIssuer, SignIn)](record: R, **options: object) -> R:
    """Return a record with the options that were given."""
    return replace(record, **{name: value for name, value in options.items() if value is not None})


def _without(stored: TrustedIssuer, unset: tuple[str, ...]) -> TrustedIssuer:
    def reset(name: str) -> str | None:
        return "" if name in unset else None

    sign_in = stored.sign_in
    if sign_in is not None:
        scopes: list[str] | None = [] if "scope" in unset else None
        sign_in = _with(sign_in, client_secret=reset("client-secret"), scopes=scopes)
    return _with(
        stored,
        keys_url=reset("keys"),
        keys=reset("keys"),
        ca=reset("keys-ca"),
        subject_claim=reset("subject-claim"),
        sign_in=SignIn() if "client-id" in unset else sign_in,
    )


@issuer.command("map", forms=_FORMS)
@click.argument("name")
@_subject
@_claims
@click.option(
    "--role", "roles", metavar="ROLE", multiple=True, required=True, help="A role. Repeat for more."
)
@client_command
def map_(
    client: Client, name: str, subject: str, claims: tuple[str, ...], roles: tuple[str, ...]
) -> None:
    """Give roles to the JWTs that match a subject, claims or both.

    This replaces a mapping with the same conditions.
    """
    new = RoleMapping(subject, _parse_claims(claims), sorted(set(roles)))
    stored = _find(client.issuer_list(), name)
    _store(client, replace(stored, mappings=[*_others(stored, new), new]), "Mapping set")


@issuer.command(forms=_FORMS)
@click.argument("name")
@_subject
@_claims
@dry_run_option
@client_command
def unmap(
    client: Client, name: str, subject: str, claims: tuple[str, ...], *, dry_run: bool
) -> None:
    """Delete the mapping with exactly these conditions."""
    stored = _find(client.issuer_list(), name)
    remaining = _others(stored, RoleMapping(subject, _parse_claims(claims)))
    if len(remaining) == len(stored.mappings):
        raise click.ClickException(
            f"no mapping has exactly these conditions; see 'kvstore issuer get {command(name)}'"
        )
    new = replace(stored, mappings=remaining)
    if dry_run:
        warn_about(client.transport, IssuerSetRequest(new))
        print(f"would delete the mapping from issuer {cell(name)}")
        return
    _store(client, new, "Mapping deleted")


@issuer.command(forms=_FORMS)
@click.argument("name")
@client_command
def get(client: Client, name: str) -> None:
    """Show an issuer and its mappings."""
    response = client.issuer_list()
    stored = _find(response, name)

    def simple() -> None:
        print(f"Issuer: {cell(stored.issuer)}\nAudiences: {cell(stored.audiences)}")
        print(f"Keys: {cell(_key_source(stored))}")
        print(f"Subject claim: {cell(stored.subject_claim or 'sub')}")
        if stored.ca:
            print("CA: stored")
        if (sign_in := stored.sign_in) is not None:
            kind = "confidential" if sign_in.client_secret else "public"
            print(f"Sign-in client: {cell(sign_in.client_id)} ({kind})")
            print(f"Scopes: {cell(sign_in.scopes or ['email', 'profile'])}")
            print(f"Redirect URI: CONSOLE_ORIGIN/ui/signin/{quote(name, safe='')}")
        rows = (
            (each.subject, [f"{claim.name}={claim.pattern}" for claim in each.claims], each.roles)
            for each in stored.mappings
        )
        write_table(("subject", "claims", "roles"), rows)

    show(IssuerListResponse(response.header, [stored]), simple)


@issuer.command("list", forms=_FORMS)
@client_command
def list_(client: Client) -> None:
    """List the trusted issuers."""
    response = client.issuer_list()
    rows = (
        (each.name, each.issuer, each.audiences, _key_source(each), len(each.mappings))
        for each in response.issuers
    )
    show(response, lambda: write_table(("name", "issuer", "audiences", "keys", "mappings"), rows))


@issuer.command(forms=_FORMS)
@click.argument("name")
@dry_run_option
@client_command
def delete(client: Client, name: str, *, dry_run: bool) -> None:
    """Stop trusting an issuer, and end the streams of its JWTs."""
    review_access_change(client, IssuerDeleteRequest(name), dry_run=dry_run)
    if not dry_run:
        show_lines(client.issuer_delete(name), f"Issuer {name} deleted")


def _find(response: IssuerListResponse, name: str) -> TrustedIssuer:
    for stored in response.issuers:
        if stored.name == name:
            return stored
    raise ErrorKind.ISSUER_NOT_FOUND.error()


def _store(client: Client, new: TrustedIssuer, message: str) -> None:
    warn_about(client.transport, IssuerSetRequest(new))
    response = client.issuer_set(new)
    if response.warning:
        click.echo(f"warning: {cell(response.warning)}", err=True)
    show_lines(response, message)


def _others(stored: TrustedIssuer, mapping: RoleMapping) -> list[RoleMapping]:
    """Return the mappings whose conditions differ from this one's."""
    conditions = (mapping.subject, set(mapping.claims))
    return [each for each in stored.mappings if (each.subject, set(each.claims)) != conditions]


def _parse_claims(options: tuple[str, ...]) -> list[ClaimMatch]:
    claims = []
    for text in options:
        name, _, pattern = text.partition("=")
        if not name or not pattern:
            raise click.BadParameter(f"{text!r} is not NAME=PATTERN", param_hint="--claim")
        claims.append(ClaimMatch(name, pattern))
    return claims


def _key_source(stored: TrustedIssuer) -> str:
    return "stored" if stored.keys else stored.keys_url or "discovered"


def _read(file: BinaryIO | None, option: str) -> str | None:
    if file is None:
        return None
    text = read_text(file, option)
    if not text.strip():
        raise click.ClickException(f"{file.name} is empty")
    return text
