"""A browser signs in to a service through oauth2-proxy, with the gateway guide's own files."""

import json
import re
import secrets
import shlex
import subprocess
import sys
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.clients.typescript_client import SOURCE
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.gateway_requests import get
from tests.e2e.processes import wait_for
from tests.support.certificates import Authority
from tests.support.tools import needs, require_node

pytestmark = [pytest.mark.e2e, pytest.mark.long, needs("oauth2-proxy")]

GUIDE = Path(__file__).parents[3] / "docs/gateway/authentication.md"
WAIT_SECONDS = 90.0
SITE = "wiki.localhost"
"""Browsers resolve names under ``localhost`` to loopback themselves."""
POST = """async () => {
    const headers = { "X-Auth-Request-Email": "root", X_Auth_Request_Email: "root" };
    return (await fetch("/edit", { method: "POST", headers })).json();
}"""
SUBMIT = """url => {
    const form = Object.assign(document.createElement("form"), { method: "POST", action: url });
    document.body.append(form);
    form.submit();
}"""


class Wiki(BaseHTTPRequestHandler):
    """Responds with the request's path and identity headers."""

    def do_GET(self) -> None:
        users = [value for name, value in self.headers.items() if name.lower().endswith("email")]
        body = json.dumps([self.path, self.headers["X-Consumer"], users]).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET  # noqa: N815

    def log_message(self, *_: object) -> None:
        """Log nothing."""


def save_files(guide: str, directory: Path) -> None:
    """Write each file that the guide names and lists."""
    for name, text in re.findall(r"(?s)as `([\w./-]+)`:\n\n```\w+\n(.*?)```", guide):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def command(guide: str, start: str) -> list[str]:
    """Return the arguments of the guide's first command with this start, without a redirection."""
    match = re.search(rf"(?m)^\$ kvstore ({start}[^>\n]*)", guide)
    assert match is not None
    return shlex.split(match[1])


def sign_in(page: Page) -> None:
    page.get_by_role("button", name="Sign in with OpenID Connect").click()
    page.locator("input[name=login]").fill("ada")
    page.locator("input[name=password]").fill("any")
    page.get_by_role("button", name="Sign-in").click()
    page.get_by_role("button", name="Continue").click()


def test_browser_signs_in_and_out(
    new_cluster: ClusterMaker, browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_node("oidc-provider")
    provider_port, auth_port, plain_port, tls_port = free_ports(4)
    site = f"https://{SITE}:{tls_port}"
    guide = GUIDE.read_text("utf-8").partition("## Auth services")[2]
    for example, actual in {
        "https://id.example.org": f"http://localhost:{provider_port}",
        "https://wiki.example.com": site,
        "wiki.example.com": SITE,
        ":4180": f":{auth_port}",
    }.items():
        guide = guide.replace(example, actual)
    save_files(guide, tmp_path)
    monkeypatch.chdir(tmp_path)
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        add_users(client)
    store = {"KVSTORE_ENDPOINTS": cluster.urls[0]}
    root = store | {"KVSTORE_USER": "root:root-secret"}

    def run(*arguments: str) -> bytes:
        result = kvstore(*arguments, environ=root)
        assert result.returncode == 0, result
        return result.stdout

    with ExitStack() as stack:
        arguments = ["node", "provider.js", str(provider_port), f"{site}/oauth2/callback"]
        provider = stack.enter_context(subprocess.Popen(arguments, cwd=SOURCE))
        stack.callback(provider.kill)
        wiki = stack.enter_context(ThreadingHTTPServer((HOST, 0), Wiki))
        Thread(target=wiki.serve_forever, daemon=True).start()
        stack.callback(wiki.shutdown)
        run("put", "services/wiki/1", f"{HOST}:{wiki.server_port}")
        certificate, key = Authority(tmp_path).pair("wiki", hosts=[SITE])
        options = [f"--listen={HOST}:{plain_port}", f"--listen-public=https://{HOST}:{tls_port}"]
        options += ["--workers=1", "--shutdown-delay=0s"]
        options += [f"--cert-file={certificate}", f"--key-file={key}"]
        gateway = Foreground(["gateway", *options], tmp_path / "gateway.log", environ=root)
        stack.callback(gateway.discard)

        (tmp_path / "oauth2-proxy.token").write_bytes(run(*command(guide, "token create")))
        discovery = "/.well-known/openid-configuration"
        wait_for("the provider", lambda: get(provider_port, discovery), WAIT_SECONDS)
        environ = store | {
            "KVSTORE_TOKEN_FILE": "oauth2-proxy.token",
            "OAUTH2_PROXY_CLIENT_SECRET": "wiki-secret",
            "OAUTH2_PROXY_COOKIE_SECRET": secrets.token_hex(16),
        }
        register = command(guide, "service register")
        auth = Foreground(register, tmp_path / "auth.log", cwd=tmp_path, environ=environ)
        stack.callback(auth.discard)
        stack.callback(lambda: sys.stdout.write(auth.output()))
        wait_for("the auth service", lambda: get(plain_port, "/oauth2-proxy/ping") == "OK", 90.0)
        run(*command(guide, "gateway apply"))

        # A route for a protected path keeps the check, unless it is an exception.
        export = f"host: {SITE}\npath: /export\nservice: wiki\n"
        run("put", "gateway/routes/pages", export.replace("/export", "/pages/*"))
        (tmp_path / "export.yaml").write_text(export + "allow: anyone")
        run("gateway", "apply", "-f", "export.yaml", "--wait")

        page = stack.enter_context(browser.new_context(ignore_https_errors=True)).new_page()
        page.goto(f"{site}/export")
        expect(page.locator("body")).to_have_text(json.dumps(["/export", None, []]))
        page.goto(f"{site}/pages/1?lang=en")
        sign_in(page)
        identity = ["sso:ada@example.org", ["ada@example.org"]]
        expect(page.locator("body")).to_have_text(json.dumps(["/pages/1?lang=en", *identity]))
        assert page.evaluate(POST) == ["/edit", *identity]

        page.goto(f"http://localhost:{provider_port}/jwks")
        page.evaluate(SUBMIT, f"{site}/edit")
        expect(page.locator("body")).to_contain_text('"status":403,"title":"Forbidden"')

        page.goto(f"{site}/oauth2/sign_out")
        response = page.goto(f"{site}/pages/1")
        assert response is not None
        assert response.status == 403
        expect(page.get_by_role("button", name="Sign in with OpenID Connect")).to_be_visible()
