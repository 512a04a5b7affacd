"""A user signs in through oauth2-proxy to an application under a prefix, and out again."""

import asyncio
import subprocess
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest

from kvstore.routes.services.instances import ServiceInstance
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.gateway_requests import get
from tests.e2e.processes import wait_for
from tests.kvstore.gateway.delegated import apply, route
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, gateway
from tests.kvstore.routes.callers.support import hashed
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, needs("oauth2-proxy")]

SSO = {"service": "sso", "path": "/", "groups": ["staff"], "user_header": "X-Auth-Request-User"}
WIKI = "service: web\npath: /wiki/*\nrewrite: {path: /app/wiki/*}\nallow: {groups: [staff]}"


async def servlet(head: bytes, reader: Reader, writer: Writer) -> None:
    """Respond as Tomcat does for an application with the context path ``/app``."""
    if b" /app/wiki/start " in head:
        lines = b"302 \r\nLocation: /app/wiki/me\r\nSet-Cookie: JSESSIONID=1; Path=/app; HttpOnly"
    elif b" /app/wiki/logout " in head:
        host = head.partition(b"Host: ")[2].partition(b"\r")[0]
        lines = b"302 \r\nLocation: http://%b/oauth2/sign_out?rd=/wiki/bye" % host
    else:
        lines = b"200 " if b"JSESSIONID=1" in head else b"401 "
    writer.write(b"HTTP/1.1 %b\r\nContent-Length: 0\r\n\r\n" % lines)


def sign_in_and_out(site: str) -> None:
    browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())

    def visit(path: str, form: bytes | None = None) -> tuple[int, str]:
        try:
            response = browser.open(site + path, form, timeout=30)
        except HTTPError as error:
            response = error
        with response:
            return response.status, response.url.removeprefix(site)

    assert visit("/wiki/start") == (403, "/wiki/start")
    form = urlencode({"username": "ada", "password": "secret", "rd": "/wiki/start"})
    assert visit("/oauth2/sign_in", form.encode()) == (200, "/wiki/me")
    assert visit("/wiki/logout") == (403, "/wiki/bye")


async def test_session_and_redirects_work_under_a_prefix(tmp_path: Path) -> None:
    [port] = free_ports(1)
    address, users = f"{HOST}:{port}", tmp_path / "htpasswd"
    users.write_text(f"ada:{hashed('secret')}\n")
    # It requires a provider, but the password form never contacts it.
    urls = ("oidc-issuer", "oidc-jwks", "login", "redeem")
    command = [
        *("oauth2-proxy", f"--http-address={address}", f"--htpasswd-file={users}"),
        *("--upstream=static://202", "--reverse-proxy", "--set-xauthrequest", "--email-domain=*"),
        *("--cookie-secure=false", "--cookie-secret=" + "0" * 32),
        *("--provider=oidc", "--skip-oidc-discovery", "--client-id=a", "--client-secret=b"),
        *(f"--{name}-url=http://{address}/unused" for name in urls),
    ]
    with ExitStack() as stack:
        process = stack.enter_context(await asyncio.to_thread(subprocess.Popen, command))
        stack.callback(process.kill)
        await asyncio.to_thread(wait_for, "oauth2-proxy", lambda: get(port, "/ping"), 60.0)
        async with gateway(await FakeInstance(servlet).start()) as front:
            instances = {b"services/sso/1": ServiceInstance("sso", "1", address)}
            front.proxy.table = front.proxy.table.with_instances(instances)
            apply(front, {"issuers/sso": SSO})
            route(front, wiki=WIKI, login="service: sso\npath: /oauth2/*")
            await asyncio.to_thread(sign_in_and_out, f"http://{HOST}:{front.port}")
