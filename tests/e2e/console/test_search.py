"""Tests for the Search screen."""

import re

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore.client import Store, op
from tests.e2e.cluster import Cluster
from tests.e2e.console.conftest import OpenPage

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


def search(page: Page, query: str) -> None:
    page.goto(f"{page.url.partition('#')[0]}#/search/{query}")


def hits_of(page: Page) -> Locator:
    return page.get_by_role("list", name="Results").get_by_role("listitem")


def test_matches_are_highlighted_and_link_to_their_keys(page: Page, db: Store) -> None:
    db.put("find/needle/host", "db1")
    db.put("find/other", "a long text with a Needle in it, and more")
    db.put("find/none", "hay")
    search(page, "find/?text=needle")
    hits = hits_of(page)
    expect(hits).to_have_count(2)
    expect(page.get_by_text(re.compile("^2 results in [0-9,]+ key"))).to_be_visible()
    expect(hits.filter(has_text="find/needle/host").locator("mark")).to_have_text("needle")
    expect(hits.filter(has_text="find/other").locator("mark")).to_have_text("Needle")
    hits.get_by_role("link", name="find/other").click()
    expect(page).to_have_url(re.compile(r"#/key/find/other$"))


def test_case_and_scope_options(page: Page, db: Store) -> None:
    db.put("find/Word", "x")
    db.put("find/lower", "word")
    search(page, "find/?text=word")
    hits = hits_of(page)
    expect(hits).to_have_count(2)
    page.get_by_label("Match case").check()
    page.get_by_role("button", name="Search", exact=True).click()
    expect(hits).to_have_count(1)
    expect(hits).to_contain_text("find/lower")
    page.get_by_label("Search in").select_option("keys")
    page.get_by_role("button", name="Search", exact=True).click()
    expect(hits).to_have_count(0)
    page.get_by_role("link", name="Ignore case").click()
    expect(hits).to_contain_text("find/Word")
    assert "in=keys" in page.url


def test_markup_and_control_characters_are_escaped(page: Page, db: Store) -> None:
    db.put(f"find/{MARKUP}", f"\x1b[31m{MARKUP}\n\u202e")
    db.put(b"find/\xff\xfe", MARKUP)
    search(page, "")
    page.get_by_label("Text", exact=True).fill(MARKUP)
    page.get_by_label("Text", exact=True).press("Enter")
    hits = hits_of(page)
    expect(hits).to_have_count(3)
    assert all(text == MARKUP for text in hits.locator("mark").all_inner_texts())
    expect(hits.filter(has_text=r"\x1b[31m")).to_have_count(1)
    assert page.locator("main img").count() == 0


def test_results_are_paginated(page: Page, db: Store) -> None:
    for start in range(0, 1200, 100):
        db.txn(
            then=[op.put(f"find/many/{number:04}", "many") for number in range(start, start + 100)]
        )
    search(page, "find/?text=many&in=values")
    expect(page.get_by_text("Showing only the first 1,000 results")).to_be_visible()
    rows = hits_of(page)
    expect(rows).to_have_count(200)
    page.get_by_role("button", name="Next").click()
    expect(page.get_by_text("201 to 400 of 1,000")).to_be_visible()
    page.get_by_role("link", name="Show up to 10,000").click()
    expect(page.get_by_text("1 to 200 of 1,200")).to_be_visible()


def test_search_can_be_canceled(open_page: OpenPage, shared_cluster: Cluster, db: Store) -> None:
    """A stubbed ``fetch`` streams the response of a large store."""
    page = open_page(shared_cluster.urls[0])
    page.evaluate(
        """() => {
          const real = window.fetch;
          window.fetch = (path, options) => {
            if (!String(path).includes("search=")) return real(path, options);
            const encoder = new TextEncoder();
            const body = new ReadableStream({
              start(controller) {
                const say = (line) =>
                  controller.enqueue(encoder.encode(JSON.stringify(line) + "\\n"));
                say({ searched: 0, of: 1000000 });
                say({ key: "find/first", mod_revision: 7, in: "key" });
                say({ searched: 250000, of: 1000000 });
                options.signal.addEventListener("abort", () => {
                  window.ended = true;
                  controller.error(options.signal.reason);
                });
              },
            });
            return Promise.resolve(new Response(body, { status: 200 }));
          };
        }"""
    )
    search(page, "find/?text=first")
    expect(page.get_by_text("1 result so far, in 250,000 of 1,000,000 keys")).to_be_visible()
    page.get_by_role("button", name="Cancel").click()
    expect(page.get_by_text("1 result in 250,000 of 1,000,000 keys: canceled")).to_be_visible()
    page.wait_for_function("window.ended")


def test_reload_repeats_the_search(page: Page, db: Store) -> None:
    db.put("find/linked", "x")
    page.get_by_role("searchbox", name="Search keys and values").fill("find/linked")
    page.keyboard.press("Enter")
    expect(page.get_by_role("link", name="find/linked")).to_be_visible()
    page.reload()
    expect(page.get_by_role("link", name="find/linked")).to_be_visible()
