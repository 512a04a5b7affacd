"""Single sign-on in a real browser, through ``oidc-provider`` on loopback."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE

import pytest
from playwright.sync_api import Page, expect

from tests.clients.typescript_client import SOURCE
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.console.conftest import OpenPage, go
from tests.e2e.processes import environment, wait_for
from tests.support.tools import require_node

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SECRET = "s3cret +:%/"
POST = """async ([url, json]) => {
    const response = await fetch(url, { method: "POST", body: JSON.stringify(json) });
    return [response.status, await response.json()];
}"""


@pytest.fixture(scope="module")
def provider(auth_cluster: Cluster) -> Iterator[str]:
    """Start the provider. As ``localhost``, it is another site than the members."""
    require_node("oidc-provider")
    (port,) = free_ports(1)
    uris = [f"{url}/ui/signin/corp" for url in auth_cluster.urls]

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(["node", "provider.js", str(port), *uris], cwd=SOURCE) as process:
        try:
            wait_for("the provider listens", lambda: is_listening() or None, 60.0)
            yield f"http://localhost:{port}"
        finally:
            process.kill()


def run(cluster: Cluster, command: str) -> str:
    environ = {"KVSTORE_ENDPOINTS": ",".join(cluster.urls), "KVSTORE_USER": "root:root-secret"}
    done = kvstore(*command.split(), environ=environ)
    assert done.returncode == 0, done
    return done.stdout.decode()


@pytest.fixture(autouse=True)
def _delete_issuer(auth_cluster: Cluster, provider: str) -> Iterator[None]:
    del provider  # Without it, the tests are skipped before they add the issuer.
    yield
    run(auth_cluster, "issuer delete corp")


def sign_in(page: Page, name: str) -> None:
    page.get_by_role("button", name="Sign in with corp").click()
    page.locator("input[name=login]").fill(name)
    page.locator("input[name=password]").fill("any")
    page.get_by_role("button", name="Sign-in").click()
    page.get_by_role("button", name="Continue").click()


def test_person_signs_in_and_history_names_them(
    auth_cluster: Cluster, provider: str, open_page: OpenPage, tmp_path: Path
) -> None:
    cluster, person = auth_cluster, "corp:ada@example.org"
    run(cluster, "put a/motd hello")
    settings = "--subject-claim email --scope email --scope groups"
    run(cluster, f"issuer set corp --issuer {provider} --client-id public {settings}")
    run(cluster, "issuer map corp --claim groups=ops --role ann")

    stranger = open_page(cluster.urls[1])
    sign_in(stranger, "eve")
    expect(stranger.get_by_role("alert")).to_contain_text("No mapping of issuer corp matches eve@")
    assert stranger.evaluate(POST, ["/v3/kv/range", {"key": "YS9tb3Rk"}])[0] != 200

    page = open_page(cluster.urls[0], "#/key/a/motd")
    sign_in(page, "ada")
    expect(page.get_by_role("button", name=f"Log out {person}")).to_be_visible()
    assert page.url == f"{cluster.urls[0]}/ui/#/key/a/motd"
    page.get_by_role("button", name="Edit", exact=True).click()
    page.get_by_role("textbox", name="Value").fill("welcome")

    # Changing the issuer ends the session. The edit survives, because another tab signs in.
    secret = tmp_path / "secret"
    secret.write_text(f"{SECRET}\r\n", encoding="utf-8-sig")
    run(cluster, f"issuer set corp --client-id confidential --client-secret-file {secret}")
    with page.context.expect_page() as opened:
        page.get_by_role("button", name="Sign in with corp").click()
    opened.value.get_by_role("button", name="Continue").click()
    expect(page.get_by_role("dialog", name="Log in")).to_be_hidden()
    expect(page.get_by_role("textbox", name="Value")).to_have_value("welcome")
    page.get_by_role("button", name="Save").click()
    page.get_by_role("dialog").get_by_label("Message").fill("greet")
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    page.get_by_text("Saved as revision").wait_for()
    assert person in run(cluster, "history a/motd")
    assert "s3cret" not in run(cluster, "issuer get corp -w json")

    page = opened.value
    go(page, "key/other")
    page.get_by_text("How an administrator can grant access").click()
    expect(page.get_by_text("role grant-permission ann read other")).to_be_visible()
    go(page, "users/")
    expect(page.get_by_role("heading", name="Role ann")).to_be_visible()
    page.get_by_role("button", name=f"Log out {person}").click()
    expect(page.get_by_role("dialog", name="Log in").get_by_label("Password")).to_be_visible()


def test_command_line_signs_in_through_the_browser(
    auth_cluster: Cluster, provider: str, open_page: OpenPage, tmp_path: Path
) -> None:
    cluster, person = auth_cluster, "corp:ada@example.org"
    settings = "--subject-claim email --scope email --scope groups"
    run(cluster, f"issuer set corp --issuer {provider} --client-id public {settings}")
    run(cluster, "issuer map corp --claim groups=ops --role ann")
    environ = {"KVSTORE_ENDPOINTS": ",".join(cluster.urls), "XDG_STATE_HOME": str(tmp_path)}
    # This "browser" records the link that the command opens.
    opened, opener = tmp_path / "opened", tmp_path / "opener"
    opener.write_text(f'#!/bin/sh\necho "$1" > {opened}.new && mv {opened}.new {opened}\n')
    opener.chmod(0o700)

    @contextmanager
    def login(*options: str, ssh: str = "") -> Iterator[subprocess.Popen[str]]:
        variables = environment() | environ | {"BROWSER": str(opener), "SSH_CONNECTION": ssh}
        command = [*KVSTORE, "login", *options]
        with subprocess.Popen(
            command, env=variables, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    # The console's own session is another person's, and stays so.
    page = open_page(cluster.urls[0])
    assert page.evaluate(POST, ["/ui/session", {"name": "ann", "password": "ann-secret"}])[0] == 200
    with login() as process:
        link = wait_for(
            "a browser opens", lambda: (opened.exists() and opened.read_text()) or None, 60
        )
        stray = f"http://127.0.0.1:{link.strip().rpartition('=')[2]}/?code=other"
        assert page.request.get(stray).status == 404
        page.goto(link.strip())
        sign_in(page, "ada")
        expect(page.get_by_text("You can close this tab")).to_be_visible()
        assert process.communicate(timeout=60)[0] == f"Logged in as {person} for 12 hours\n"
    assert page.request.get(f"{cluster.urls[0]}/ui/session").json()["user"] == "ann"
    assert kvstore("put", "a/cli", "hello", "-m", "greet", environ=environ).returncode == 0
    assert person in run(cluster, "history a/cli")
    assert kvstore("logout", environ=environ).stdout.decode() == f"Logged out {person}\n"

    opened.unlink()
    with login("--console-url", cluster.urls[1], ssh="10.0.0.1 1 10.0.0.2 22") as process:
        assert process.stderr is not None
        page = open_page(cluster.urls[1])
        page.goto(next(line.strip() for line in process.stderr if "/ui/?login=" in line))
        sign_in(page, "ada")
        expect(page.get_by_text(f"to log in as {person}")).to_be_visible()
        code = page.locator("main code").inner_text()
        stolen = kvstore("login", "--no-browser", environ=environ, stdin=code.encode())
        assert b"only in the command that printed its link" in stolen.stderr
        assert "Logged in" in process.communicate(f" {code}\n", timeout=60)[0]
    assert not opened.exists()
    for url in cluster.urls:
        assert person in kvstore("whoami", "--endpoints", url, environ=environ).stdout.decode()
