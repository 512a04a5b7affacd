"""The console and a browser's ``EventSource`` when a member or the whole cluster fails."""

import shutil
from typing import Final

import pytest
from playwright.sync_api import Page, Route, expect

from kvstore.client import Store, connect
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage, wait_for_preload
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

STALE: Final = "This page may be out of date"
HEARTBEAT: Final = "**/v3/kv/revisions"
LISTEN: Final = """([name, path]) => {
  const log = (window[name] = []);
  const source = new EventSource(path);
  source.onopen = () => log.push("open");
  for (const type of ["put", "end", "compacted"]) {
    source.addEventListener(type, ({ data }) => {
      const { key, instance, reset } = JSON.parse(data);
      log.push(key ?? instance ?? (reset ? "reset" : type));
    });
  }
}"""


def wait_event(page: Page, source: str, entry: str, count: int = 1) -> list[str]:
    """Wait until an ``EventSource`` has logged an entry, and return its data events."""
    wait_for(f"{source} logs {entry}", lambda: page.evaluate(source).count(entry) >= count, 40)
    return [each for each in page.evaluate(source) if each not in ("open", "end")]


def wipe(cluster: Cluster) -> None:
    """Restart without data: the cluster ID stays and the revision goes back."""
    for member in cluster.members:
        member.kill()
        shutil.rmtree(member.data_dir)
    cluster.start()


def test_event_source_survives_a_lost_quorum(open_page: OpenPage, cluster: Cluster) -> None:
    own, *others = cluster.members
    page = open_page(own.client_url)
    page.evaluate(LISTEN, ["early", "/v1/kv/services/?prefix&watch"])
    wait_event(page, "early", "open")
    with connect(cluster.urls, timeout=30) as db:
        db.put("services/web/1", "a:1")
        wait_event(page, "early", "services/web/1")
        for member in others:
            member.kill()
        wait_event(page, "early", "end", 2)
        page.evaluate(LISTEN, ["late", "/v1/services/web?watch"])
        wait_event(page, "late", "end")
        # Both sources reconnect only after the next write.
        own.kill()
        for member in others:
            member.start()
        cluster.leader(others)
        db.put("services/web/2", "a:2")
        own.start()
    assert wait_event(page, "early", "services/web/2") == ["services/web/1", "services/web/2"]
    assert wait_event(page, "late", "2") == ["2"]


def test_event_source_reports_a_restored_cluster(
    open_page: OpenPage, new_cluster: ClusterMaker
) -> None:
    cluster = new_cluster(size=1)
    page = open_page(cluster.urls[0])
    page.goto(f"{cluster.urls[0]}/version")
    page.evaluate(LISTEN, ["source", "/v1/kv/?prefix&watch&revision=1"])
    with connect(cluster.urls, timeout=30) as db:
        db.put("a", "1")
        db.put("b", "1")
    wait_event(page, "source", "b")
    wipe(cluster)
    wait_event(page, "source", "reset")
    with connect(cluster.urls, timeout=30) as db:
        db.put("c", "1")
    assert wait_event(page, "source", "c") == ["a", "b", "reset", "c"]


@pytest.mark.parametrize("fault", ["frozen", "without quorum"])
def test_live_views_report_a_failed_member_and_recover(
    open_page: OpenPage, cluster: Cluster, fault: str
) -> None:
    own, *others = cluster.members
    places = ("#/keys/feed/", "#/key/feed/new", "#/changes/feed/?since=now", "#/services/")
    pages = keys, key, changes, services = [open_page(own.client_url, place) for place in places]
    for page in pages:
        wait_for_preload(page)
    live = changes.get_by_text("Live", exact=True)
    expect(live).to_be_visible()
    paused = [own] if fault == "frozen" else others
    for member in paused:
        member.pause()
    cause = "is not responding" if fault == "frozen" else "cannot reach the cluster"
    for page in pages:
        expect(page.get_by_text(STALE)).to_be_visible()
        expect(page.get_by_text(f"{own.name} {cause}")).to_be_visible()
        expect(page.get_by_role("link", name=others[0].name, exact=True)).to_be_visible()
    expect(live).to_be_hidden()
    for member in paused:
        member.resume()
    cluster.leader()
    with connect(cluster.urls, timeout=30) as db:
        db.put("feed/new", "fresh")
        db.put("services/billing/1", "a:1")
    expect(keys.get_by_role("treeitem")).to_contain_text("new")
    expect(key.get_by_text("Created at revision")).to_be_visible()
    expect(changes.get_by_role("link", name="feed/new")).to_have_count(1)
    expect(services.get_by_role("link", name="billing")).to_be_visible()
    expect(live).to_be_visible()
    for page in pages:
        expect(page.get_by_text(STALE)).to_be_hidden()


def test_page_reloads_after_a_restore(open_page: OpenPage, new_cluster: ClusterMaker) -> None:
    cluster = new_cluster(size=1)
    with connect(cluster.urls) as db:
        for name in ("old1", "old2", "old3"):
            db.put(name, "1")
    page = open_page(cluster.urls[0], "#/keys/")
    expect(page.get_by_role("treeitem")).to_have_count(3)
    wipe(cluster)
    with connect(cluster.urls, timeout=30) as db:
        db.put("new", "1")
    expect(page.get_by_text("reloaded. The revision went back from 4 to")).to_be_visible()
    expect(page.get_by_role("treeitem")).to_have_count(1)
    expect(page.get_by_role("treeitem")).to_contain_text("new")


def test_another_cluster_id_keeps_unsaved_changes_and_blocks_writes(
    open_page: OpenPage, shared_cluster: Cluster, db: Store
) -> None:
    def other_cluster(route: Route) -> None:
        route.fulfill(json={"header": {"cluster_id": "255", "revision": "99999999"}})

    db.put("feed/a", "old")
    page = open_page(shared_cluster.urls[0], "#/key/feed/a")
    page.get_by_role("button", name="Edit").click()
    editor = page.locator("textarea")
    editor.fill("unsaved")
    page.route(HEARTBEAT, other_cluster)
    expect(page.get_by_text("to ff. This page is out of date")).to_be_visible()
    expect(editor).to_have_value("unsaved")
    write = """async () => {
      const { call } = await import("/ui/lib/http.js");
      return call("PUT", "/v1/kv/feed/a", { body: "new" }).catch(({ message }) => message);
    }"""
    assert page.evaluate(write) == "The cluster was replaced or restored"
    assert [item.value for item in db.items("feed/")] == [b"old"]
    page.unroute(HEARTBEAT)
    editor.fill("old")
    expect(page.get_by_text("reloaded. The cluster ID changed")).to_be_visible()
