"""HTTP requests to an issuer, for its keys (``jwks_cache.py``) or a sign-in (``oidc.py``)."""

import asyncio
import ipaddress
import ssl
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import urlsplit
from urllib.request import getproxies_environment

import aiohttp
import msgspec

from kvstore.shared.http.aiohttp_connector import tcp_connector
from kvstore.shared.http.errors import is_refused
from kvstore.shared.http.tls.trust import system_context
from kvstore.shared.issuers.jwks import KEY_SET_BYTES_MAX


async def fetch_keys(
    url: str,
    context: ssl.SSLContext | None = None,
    *,
    form: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> bytes:
    """Fetch a document from an issuer, through the environment's proxy if it has one.

    With ``form``, the request is a POST. Redirects are not followed, because the operator trusted
    only this URL.

    Raises:
        OSError: The request failed, the status is not 200, or the response is too large.
    """
    accepted = (
        "application/jwk-set+json, application/json" if headers is None else "application/json"
    )
    if context is None and urlsplit(url).scheme == "https":
        context = await asyncio.to_thread(system_context)
    try:
        async with (
            aiohttp.ClientSession(connector=tcp_connector()) as session,
            session.request(
                "GET" if form is None else "POST",
                url,
                data=form,
                allow_redirects=False,
                headers={"Accept": accepted, **(headers or {})},
                # Not ``trust_env``, which would also send credentials from ~/.netrc.
                proxy=proxy_for(url),
                ssl=context or True,
            ) as response,
        ):
            if response.status != 200 and form is None:
                raise OSError(
                    f"unexpected status {response.status} {response.reason}; expected 200"
                )
            data = bytearray()
            async for part in response.content.iter_any():
                data += part
                if len(data) > KEY_SET_BYTES_MAX:
                    raise OSError(f"the response exceeds {KEY_SET_BYTES_MAX} bytes")
            if response.status != 200:
                raise OSError(f"status {response.status} {_oauth_error(data)}".rstrip())
            return bytes(data)
    except aiohttp.ClientResponseError as error:
        # The error's own text includes a URL, which may hold the proxy's password.
        if isinstance(error, aiohttp.ClientHttpProxyError):
            raise OSError(f"the proxy returned {error.status} {error.message}") from None
        raise OSError(f"invalid HTTP response: {error.message}") from None
    except aiohttp.ClientConnectorCertificateError as error:
        reason = getattr(error.certificate_error, "verify_message", error.certificate_error)
        raise OSError(
            f"certificate verify failed for {error.host}:{error.port} ({reason}); for a private "
            "CA, use 'kvstore issuer set --keys-ca', or 'ca' in a gateway's issuer"
        ) from error
    except aiohttp.ClientConnectorError as error:
        # The error's own text includes the address of the SSL context.
        cause = error.os_error
        reason = "connection refused" if is_refused(cause) else error.strerror or repr(cause)
        raise OSError(f"cannot connect to {error.host}:{error.port}: {reason}") from error
    except aiohttp.ClientError as error:
        raise OSError(str(error) or type(error).__name__) from error


class _OAuthError(msgspec.Struct):
    error: str
    error_description: str | None = None


def _oauth_error(body: bytearray) -> str:
    """Describe an error response (RFC 6749 §5.2), or return an empty string."""
    try:
        response = msgspec.json.decode(body, type=_OAuthError)
    except ValueError, RecursionError:
        return ""
    return f"{response.error}: {response.error_description or ''}"[:300].rstrip(": ")


def proxy_for(url: str) -> str | None:
    """Return the proxy for a URL according to ``HTTPS_PROXY``, ``HTTP_PROXY`` and ``NO_PROXY``.

    Raises:
        OSError: The variable is not the URL of an HTTP proxy.
    """
    variables, target = getproxies_environment(), urlsplit(url)
    proxy = variables.get(target.scheme)
    port = target.port or (443 if target.scheme == "https" else 80)
    exceptions = variables.get("no", "").lower().replace(",", " ").split()
    if not proxy or any(_matches(each, target.hostname or "", port) for each in exceptions):
        return None
    proxy = proxy if "://" in proxy else f"http://{proxy}"
    with suppress(ValueError):
        parts = urlsplit(proxy)
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            return proxy
    raise OSError(f"{target.scheme.upper()}_PROXY must be a URL such as http://proxy:3128")


def _matches(exception: str, host: str, port: int) -> bool:
    """Match a ``NO_PROXY`` entry. Unlike urllib, curl and Go also accept networks."""
    name = exception.removesuffix(f":{port}").strip("[]")
    with suppress(ValueError):
        return ipaddress.ip_address(host) in ipaddress.ip_network(name, strict=False)
    return name == "*" or f".{host}".endswith(f".{name.lstrip('*.')}")
