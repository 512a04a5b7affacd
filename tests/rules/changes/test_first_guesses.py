"""The history of one author, editing a folder, and the advice for unknown REST parameters."""

import json

import pytest

import kvstore
from tests.rules.changes.site import RejectedError


@pytest.fixture
def authors(site):
    """Yield root's client and options, after ada and then root have changed the prefix."""
    site.client.role_add("root")
    for name in ("root", "ada"):
        site.client.user_add(name, "secret")
        site.client.user_grant_role(name, "root")
    site.client.auth_enable()
    with (
        kvstore.connect(site.url, user="ada", password="secret") as ada,
        kvstore.connect(site.url, user="root", password="secret") as root,
    ):
        for db, value in ((ada, "1"), (root, "2"), (ada, "3"), (root, "4"), (root, "5")):
            db.put("shop/port", value)
        yield root


@pytest.mark.usefixtures("authors")
@pytest.mark.parametrize(
    ("arguments", "revisions"),
    [
        ("shop/port", [2, 4]),
        ("shop/", [2, 4]),
        ("--prefix shop/ --limit 1", [4]),
        ("--since 1h", [4, 2]),
        ("--limit 1", [4]),
    ],
)
def test_history_lists_one_author(site, arguments, revisions):
    lines = site.cli(f"--user root:secret history {arguments} --author ada -w json").splitlines()
    assert [json.loads(it)["revision"] for it in lines if it.startswith("{")] == revisions


@pytest.mark.usefixtures("authors")
def test_diff_of_an_author_starts_at_the_value_that_was_replaced(site):
    assert "-2\n+3\n" in site.cli("--user root:secret history shop/port --author ada --diff")
    with pytest.raises(RejectedError, match="no history for the key shop/port by 'bob'"):
        site.cli("--user root:secret history shop/port --author bob")


def test_python_and_rest_list_one_author(site, authors):
    changes = authors.prefix_history("shop/", author="ada", limit=1)
    assert [each.written.revision for each in changes] == [4]
    login = site.rest("POST", "/v3/auth/authenticate", {"name": "root", "password": "secret"})
    page = site.rest("GET", "/v1/history/shop/?author=ada", Authorization=login["token"])
    assert [each["written"]["revision"] for each in page["changes"]] == [4, 2]
    page = site.rest("GET", "/v1/history/?author=ada&since=1h", Authorization=login["token"])
    assert [each["revision"] for each in page["revisions"]] == [4, 2]


@pytest.mark.parametrize(
    ("stored", "edited"),
    [
        ({"shop/port": "80"}, {"shop/port": "81"}),
        ({"shop/": "", "shop/port": "80"}, {"shop/": "", "shop/port": "81"}),
        ({"shop/": "port: 80 # whole\n"}, {"shop/": "port: 81 # whole\n"}),
    ],
)
def test_edit_of_a_folder_opens_its_document(site, monkeypatch, stored, edited):
    for key, value in stored.items():
        site.db.put(key, value)
    monkeypatch.setenv("VISUAL", "sed -i s/80/81/")
    site.cli("edit shop/")
    assert site.contents() == edited


@pytest.mark.parametrize(
    ("method", "target", "advice"),
    [
        ("PUT", "/v1/kv/a?message=why", "X-Kvstore-Message"),
        ("PATCH", "/v1/config?prefix=a/&message=why", "X-Kvstore-Message"),
        ("PATCH", "/v1/config?prefix=a/&rollout", "steps=1,100%25"),
        ("PATCH", "/v1/config?prefix=a/&dry-run", "did you mean 'dry_run'"),
        ("GET", "/v1/kv/a?history&author=ada", "/v1/history/PREFIX.author=NAME"),
        ("POST", "/v1/revert/a/", "POST /v1/undo/PREFIX"),
    ],
)
def test_wrong_parameter_leads_to_the_right_one(site, method, target, advice):
    with pytest.raises(RejectedError, match=advice):
        site.rest(method, target)
