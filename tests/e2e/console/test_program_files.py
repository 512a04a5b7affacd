"""The console with a program's files: their layers, private keys and rejections."""

import io
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore import types as t
from kvstore.client import Client
from kvstore.types import calls
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.bulk import choose_file, export_as
from tests.e2e.console.conftest import OpenPage, go
from tests.e2e.console.rollouts import button, save
from tests.e2e.console.support import faults
from tests.e2e.processes import Program, wait_for
from tests.support.private_keys import BODY, private_key

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def url(new_cluster_of_module: ClusterMaker) -> str:
    return new_cluster_of_module(size=1).urls[0]


@pytest.fixture
def member(url: str) -> Iterator[Client]:
    with Client([url]) as client:
        yield client


def test_overview_shows_a_rejection_without_a_service(
    open_page: OpenPage, url: str, member: Client
) -> None:
    reporter = t.Reporter([b"job/"], "job", "1")
    member.call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, 1, error="typo", ttl=300))
    page = open_page(url)
    expect(page.locator(".state")).to_contain_text("A configuration was rejected")
    expect(page.locator(".finding", has_text="rejected by job")).to_contain_text("typo")
    member.call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, 1, ttl=300))
    expect(page.get_by_role("main")).not_to_contain_text("rejected")


def test_service_lists_the_files_of_run_with_their_layers(
    open_page: OpenPage, url: str, member: Client, tmp_path: Path
) -> None:
    for key in ("base/a.json", "base/b.conf", "web/a.json"):
        member.put(key, "{}")
    command = [sys.executable, "-m", "kvstore", f"--endpoints={url}", "run", "--min-uptime=0s"]
    command += ["--prefix=base/", "--prefix=web/", f"--dir={tmp_path}/conf"]
    command += ["--service=web", f"--address={url.removeprefix('http://')}", "--", "sleep", "600"]
    program = Program("run", command, tmp_path / "log")
    program.start()
    try:
        wait_for("the files", (tmp_path / "conf/a.json").exists, 60.0)
        page = open_page(url, "#/services/web")
        rows = page.get_by_role("table", name="Files").locator("tbody tr")
        expected = ["a.jsonweb/replaces base/a.json", "b.confbase/"]
        expect(rows).to_contain_text(expected)
        assert faults(page) == []
        go(page, "document/web/")
        page.get_by_role("link", name="base/ + web/ as files").click()
        expect(rows).to_contain_text(expected)
    finally:
        program.stop()


def replace_revealed(page: Page, text: str) -> Locator:
    button(page, "Reveal").click()
    return save(page, text)


def test_private_key_is_masked_without_a_policy(
    open_page: OpenPage, url: str, member: Client
) -> None:
    member.put("tls/key", private_key())
    page = open_page(url)
    expect(page.get_by_role("region", name="Latest changes")).to_contain_text("tls/key")
    assert BODY not in page.content()
    go(page, "bulk/tls/?do=export")
    export_as(page, "yaml")
    expect(page.get_by_role("main")).to_contain_text("1 secret is masked")
    go(page, "key/tls/key")
    expect(button(page, "Reveal and edit")).to_be_visible()
    assert BODY not in page.content()
    dialog = replace_revealed(page, private_key(2))
    expect(dialog).not_to_contain_text(BODY)
    button(dialog, "Reveal").click()
    expect(dialog).to_contain_text(BODY)


@pytest.mark.parametrize("last", ["AAAA", "BBBB"])
def test_diff_shows_the_settings_beside_private_keys(
    open_page: OpenPage, url: str, member: Client, last: str
) -> None:
    member.put("vpn/conf", f"{private_key()}remote old\n{private_key()}")
    page = open_page(url, "#/key/vpn/conf")
    dialog = replace_revealed(page, f"{private_key()}remote new\n{private_key(1, last)}")
    expect(dialog.locator(".line.removed").first).to_contain_text("remote old")
    expect(dialog.locator(".line.added").first).to_contain_text("remote new")
    assert ("changed private key" in dialog.inner_text()) == (last == "BBBB")
    assert BODY not in dialog.inner_html()
    button(dialog, "Reveal").click()
    expect(dialog).to_contain_text(BODY)
    button(dialog, "Hide").click()
    expect(dialog).to_contain_text("remote new")
    assert BODY not in dialog.inner_html()


@pytest.mark.parametrize(
    ("line", "note"), [("-----BEGIN", "whole value is masked"), ("-----END", "changed private key")]
)
def test_diff_masks_a_damaged_private_key(
    open_page: OpenPage, url: str, member: Client, line: str, note: str
) -> None:
    member.put("vpn/key", private_key())
    dialog = replace_revealed(open_page(url, "#/key/vpn/key"), private_key().replace(line, ""))
    expect(dialog).to_contain_text(note)
    assert BODY not in dialog.inner_html()


def archive_of(form: str, modes: dict[str, int]) -> bytes:
    """Pack one-line files with some modes."""
    data, content = io.BytesIO(), b"x\n"
    if form == "zip":
        with zipfile.ZipFile(data, "w") as archive:
            for name, mode in modes.items():
                entry = zipfile.ZipInfo(name)
                entry.external_attr = mode << 16
                archive.writestr(entry, content)
    else:
        with tarfile.open(fileobj=data, mode="w") as tar:
            for name, mode in modes.items():
                header = tarfile.TarInfo(name)
                header.mode, header.size = mode, len(content)
                tar.addfile(header, io.BytesIO(content))
    return data.getvalue()


def test_import_warns_as_apply_does(open_page: OpenPage, url: str, member: Client) -> None:
    reporter = t.Reporter([b"app/"], "app", "1", format=t.FILES_FORMAT)
    member.call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, 1, ttl=300))
    member.policy_set(t.Policy(b"app/secret.key", secret=True))
    page = open_page(url, "#/bulk/app/?do=import")
    main = page.get_by_role("main")
    choose_file(page, "app.yml", b"rps: 1\n")
    expect(main).to_contain_text("does not update app/app.yml")
    for form in ("zip", "tar"):
        choose_file(page, f"app.{form}", archive_of(form, {"open": 0o644, form: 0o600}))
        expect(main).to_contain_text(f"add a secret policy on app/{form} under Policies")
    choose_file(page, "secret.key", private_key().encode())
    expect(main).to_contain_text("app/secret.key")
    button(page, "Value").click()
    button(page, "Reveal").click()
    expect(main).to_contain_text(BODY)
