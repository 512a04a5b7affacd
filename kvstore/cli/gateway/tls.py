"""The TLS options of ``kvstore gateway``, for clients and for instances."""

import functools
from collections.abc import Callable
from typing import Final

import click

from kvstore.shared.http.tls.settings import TlsSettings
lazy from kvstore.shared.http.tls.client import OutgoingTls

_PAIR_FILES: Final = {
    "--cert-file": "Certificate chain for https addresses (PEM). Repeat it to select by server "
    "name (SNI); the first is the default.",
    "--key-file": "Private key for each --cert-file, in the same order (PEM).",
}
_FILES: Final = {
    "--trusted-ca-file": "Require client certificates signed by these CAs (PEM).",
    "--client-crl-file": "Revocation list for client certificates (PEM).",
}
_INSTANCE_FILES: Final = {
    "--instance-ca-file": "CAs that verify instance certificates (PEM).  [default: system CAs]",
    "--instance-cert-file": "Client certificate to present to instances (PEM).  [default: none]",
    "--instance-key-file": "Private key for --instance-cert-file (PEM).  [default: none]",
}


def tls_options[T](function: Callable[..., T]) -> Callable[..., T]:
    """Add the listener TLS options, passed to the command as ``tls``."""

    @functools.wraps(function)
    def command(
        cert_file: tuple[str, ...],
        key_file: tuple[str, ...],
        trusted_ca_file: str,
        client_crl_file: str,
        *args: object,
        client_cert_optional: bool,
        **kwargs: object,
    ) -> T:
        if len(cert_file) != len(key_file):
            raise click.UsageError(
                "--cert-file and --key-file must be used together, once for each certificate"
            )
        first, *others = list(zip(cert_file, key_file, strict=True)) or [("", "")]
        settings = TlsSettings(
            port="client",
            cert_file=first[0],
            key_file=first[1],
            more_certificates=tuple(others),
            trusted_ca_file=trusted_ca_file,
            is_certificate_optional=client_cert_optional,
            crl_file=client_crl_file,
            alpn=("h2", "http/1.1"),
        )
        return function(*args, tls=settings, **kwargs)

    decorated: Callable[..., T] = click.option(
        "--client-cert-optional",
        is_flag=True,
        help="Accept clients without a certificate. Certificates are still verified if presented.",
    )(command)
    for flag, text in reversed(_FILES.items()):
        decorated = click.option(flag, default="", metavar="FILE", help=f"{text}  [default: none]")(
            decorated
        )
    for flag, text in reversed(_PAIR_FILES.items()):
        option = click.option(flag, multiple=True, metavar="FILE", help=f"{text}  [default: none]")
        decorated = option(decorated)
    return decorated


def instance_tls_options[T](function: Callable[..., T]) -> Callable[..., T]:
    """Add the instance TLS options, passed to the command as ``instance_tls``."""

    @functools.wraps(function)
    def command(
        instance_ca_file: str,
        instance_cert_file: str,
        instance_key_file: str,
        *args: object,
        **kwargs: object,
    ) -> T:
        if bool(instance_cert_file) != bool(instance_key_file):
            raise click.UsageError(
                "--instance-cert-file and --instance-key-file must be used together"
            )
        settings = TlsSettings(
            port="instance",
            dial_cert_file=instance_cert_file,
            dial_key_file=instance_key_file,
            trusted_ca_file=instance_ca_file,
        )
        return function(*args, instance_tls=OutgoingTls(settings), **kwargs)

    decorated: Callable[..., T] = command
    for flag, text in reversed(_INSTANCE_FILES.items()):
        decorated = click.option(flag, default="", metavar="FILE", help=text)(decorated)
    return decorated
