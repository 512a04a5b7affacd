"""The ``kvstore gateway`` commands that manage documents and consumers."""

import json
import subprocess
from io import BytesIO
from types import SimpleNamespace

import pytest

from kvstore.cli.gateway import config
from kvstore.client.discovery.gateway_status import wait_gateways
from kvstore.routes.callers.api_keys import digest
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.parsing.consumer_editor import new_consumer
from tests.support.batches import without_batches
from tests.support.consumers import api_keys

pytest_plugins = ["kvstore.testing.fixtures"]

MEMBER = "gateway/members/x"
NO_GATEWAY = "no gateways are running, or none is connected to the store\n"
CONFIRMED = (
    "confirmed by 1 gateway: {}; a gateway that has lost the store is not listed, and keeps its "
    "old configuration\n"
)
PUBLIC = (
    "note: route {0} lets any client reach service {0} at {1} through a.test{1}; it makes service "
    "{0} public: any client can reach it on --listen-public; for calls between services only, use "
    "by_name: true\n"
)


@pytest.fixture(autouse=True)
def instances(db):
    for service in ("api", "shop"):
        db.put(f"services/{service}/1", "10.0.0.7:80")


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "consumers").mkdir()
    (tmp_path / "shop.yaml").write_text("host: a.test\npath: /a\nservice: shop\n")
    (tmp_path / "api.json").write_text('{"host": "a.test", "path": "/b", "service": "api"}')
    (tmp_path / "consumers" / "ada.yml").write_text("groups: [staff]\n")
    (tmp_path / "README.md").write_text("no document")
    return tmp_path


def test_directory_is_applied_atomically_and_changes_are_printed(run, db, folder):
    assert run("gateway", "apply", "-f", str(folder)) == (
        0,
        b"routes/api created\nconsumers/ada created\nroutes/shop created\n",
        PUBLIC.format("api", "/b") + PUBLIC.format("shop", "/a"),
    )
    items = list(db.items("gateway/"))
    assert {item.key for item in items} == {
        "gateway/routes/api",
        "gateway/routes/shop",
        "gateway/consumers/ada",
    }
    assert len({item.revision for item in items}) == 1
    assert run("gateway", "diff", "-f", str(folder)) == (0, b"", "")
    (folder / "shop.yaml").write_text("host: a.test\npath: /c\nservice: shop\n")
    code, out, _ = run("gateway", "diff", "-f", str(folder / "shop.yaml"))
    assert (code, out.decode().splitlines()[-5:]) == (
        1,
        ["@@ -1,3 +1,3 @@", " host: a.test", "-path: /a", "+path: /c", " service: shop"],
    )
    assert run("gateway", "apply", "-f", str(folder))[1] == (
        b"routes/api unchanged\nconsumers/ada unchanged\nroutes/shop changed\n"
    )
    assert run("gateway", "get", "shop")[1] == b"host: a.test\npath: /c\nservice: shop\n"
    assert run("gateway", "get")[1] == b"routes/api\nroutes/shop\nconsumers/ada\n"


@pytest.mark.parametrize("command", ["apply", "diff"])
def test_file_in_utf_32_is_rejected_but_a_stored_document_is_read(run, db, tmp_path, command):
    text, file = "host: q.test\nservice: web\n", tmp_path / "wide.yaml"
    file.write_text(text, encoding="utf-32")
    code, _, err = run("gateway", command, "-f", str(file))
    assert code == 2
    assert f"{file}: line 1 contains a NUL byte; save the file as UTF-8" in err
    assert list(db.items("gateway/")) == []
    db.put("gateway/routes/wide", file.read_bytes())
    assert b"wide: matches" in run("gateway", "explain", "GET", "http://q.test/")[1]
    file.write_text(text, encoding="utf-16")
    assert run("gateway", "apply", "-f", str(file))[0] == 0


def test_invalid_documents_are_all_reported_and_nothing_is_stored(run, db, folder):
    (folder / "shop.yaml").write_text("path: /a\nservise: shop\n")
    (folder / "consumers" / "ada.yml").write_text("groups: [staff]\ngroup: x\n")
    (folder / "api.yml").write_text("service: api\n")
    empty = folder / "empty"
    empty.mkdir()
    code, out, err = run("gateway", "apply", "-f", str(folder))
    assert (code, out) == (2, b"")
    assert f'{folder}/shop.yaml, line 2: unknown field "servise"' in err
    assert f'{folder}/consumers/ada.yml, line 2: unknown field "group"' in err
    assert "both define routes/api" in err
    assert list(db.items("gateway/")) == []
    assert "expected files ending in .yaml" in run("gateway", "apply", "-f", str(empty))[2]


def test_more_documents_than_a_transaction_holds_are_stored_in_one_revision(run, db, tmp_path):
    for number in range(129):
        (tmp_path / f"r{number}.yaml").write_text(f"path: /{number}\nservice: web\n")
    assert run("gateway", "apply", "-f", str(tmp_path))[0] == 0
    revisions = [item.revision for item in db.items("gateway/routes/")]
    assert revisions == revisions[:1] * 129


def test_transaction_limit_counts_only_changed_documents(run, db, tmp_path, monkeypatch):
    without_batches(monkeypatch, db)
    for number in range(129):
        (tmp_path / f"r{number}.yaml").write_text(f"path: /{number}\nservice: web\n")
    code, _, err = run("gateway", "apply", "-f", str(tmp_path))
    assert (code, "129 documents exceed the transaction limit" in err) == (1, True)
    assert run("gateway", "apply", "-f", str(tmp_path / "r0.yaml"))[0] == 0
    assert run("gateway", "apply", "-f", str(tmp_path))[0] == 0
    (tmp_path / "r0.yaml").write_text("service: web\npath: /*")
    assert run("gateway", "apply", "-f", str(tmp_path))[0] == 0
    assert db.get("gateway/routes/r0").text == "service: web\npath: /*"


def test_wait_names_the_gateways_that_are_behind(run, db, folder):
    apply = ("gateway", "apply", "--wait", "--command-timeout=0.1", "-f", str(folder / "shop.yaml"))
    assert run(*apply)[2] == PUBLIC.format("shop", "/a") + NO_GATEWAY
    revision = db.get("gateway/routes/shop").revision
    record = '{"address": "b:80", "revisions": {"services/": 99, "gateway/routes/": %d}}'
    db.put(MEMBER, record % (revision - 1))
    code, _, err = run(*apply)
    assert (code, err) == (1, "stored, but not yet in effect on: x (b:80)\n")
    db.put(MEMBER, record % revision)
    assert run(*apply) == (0, b"routes/shop unchanged\n", CONFIRMED.format("x (b:80)"))


@pytest.mark.parametrize(("leaving", "expected"), [("far/1", 1), ("near/2", 0)])
def test_wait_fails_if_a_gateway_leaves_without_confirming(run, db, monkeypatch, leaving, expected):
    db.put("gateway/consumers/ada", "groups: [staff]")
    db.put("gateway/members/near/1", '{"revisions": {"gateway/": 999999}}')
    db.put(f"gateway/members/{leaving}", "{}")

    def expire_and_wait(*arguments):
        db.delete(f"gateway/members/{leaving}")
        return wait_gateways(*arguments)

    monkeypatch.setattr(config, "wait_gateways", expire_and_wait)
    code, _, err = run("gateway", "delete", "consumers/ada", "--wait")
    assert code == expected
    assert err.startswith(CONFIRMED.format("near"))
    assert ("stored, but not confirmed by: far;" in err) == bool(expected)


def test_gateway_confirms_only_when_all_of_its_workers_have(run, db):
    db.put("gateway/members/x/1", '{"revisions": {"gateway/": 999999}}')
    db.put("gateway/members/x/2", "{}")
    code, _, err = run("gateway", "consumer", "add", "ada", "--wait", "--command-timeout=0.1")
    assert (code, err) == (1, "stored, but not yet in effect on: x/2\n")


def test_delete_is_atomic(run, db, folder):
    run("gateway", "apply", "-f", str(folder))
    assert "document x not found" in run("gateway", "delete", "shop", "x")[2]
    assert run("gateway", "delete", "shop", "consumers/ada")[0] == 0
    assert [item.key for item in db.items("gateway/")] == ["gateway/routes/api"]
    assert run("gateway", "get", "members/x")[0] == 2
    assert run("gateway", "get", "shop")[0] == 1


def test_consumer_keys_are_printed_once_and_stored_as_hashes(run, db, monkeypatch):
    code, out, err = run("gateway", "consumer", "add", "ada", "--group=a", "--group=b", "--note=x")
    assert (code, err) == (0, "")
    first = out.decode().strip()
    assert run("gateway", "consumer", "add", "ada")[0] == 1
    second = run("gateway", "consumer", "add-key", "ada", "--expires=2099-01-31")[1]
    known = read_consumer("ada", db.get("gateway/consumers/ada").value)
    assert known.consumer.groups == ("a", "b")
    assert {key.digest for key in known.keys} == {digest(first.encode()), digest(second.strip())}
    assert "consumer bob not found" in run("gateway", "consumer", "add-key", "bob")[2]
    assert run("gateway", "consumer", "add", "a/b")[0] == 2
    assert run("gateway", "consumer", "add-key", "ada", "--expires=soon")[0] == 2
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=BytesIO(b"secret\n")))
    assert run("gateway", "consumer", "add", "bob", "--password-stdin") == (0, b"", "")
    assert read_consumer("bob", db.get("gateway/consumers/bob").value).password


def test_route_that_never_applies_is_stored_with_one_warning(run, tmp_path):
    (tmp_path / "a.yaml").write_text("service: shop\npath: /a/*\nallow: {groups: [staff]}")
    (tmp_path / "b.yaml").write_text("service: shop\nby_name: true")
    (tmp_path / "c.yaml").write_text("service: api\npath: /c")
    for name, warns in zip("abbc", (False, True, False, False), strict=True):
        code, _, err = run("gateway", "apply", "-f", str(tmp_path / f"{name}.yaml"))
        assert (code, "route b can never apply: route a " in err) == (0, warns)


@pytest.mark.parametrize("guess", ["route add", "gateway route add --path /a", "gateway routes -h"])
def test_guessed_command_leads_to_a_working_example(run, db, guess):
    code, _, err = run(*guess.split())
    assert code == 2
    assert "'kvstore gateway apply --help'" in err
    paragraphs = run("gateway", "apply", "--help")[1].decode().split("\n\n")
    db.put("gateway/routes/web", next(each for each in paragraphs if "rewrite:" in each))
    db.put("services/web/1", "10.0.0.7:80")
    out = run("gateway", "explain", "GET", "http://shop.example.com/api/cart")[1]
    assert b"GET /v1/cart" in out
    assert b"x-site: shop" in out


def test_consumer_options_must_be_text_but_its_document_may_be_utf_16(run, db):
    for option in ("--note", "--group"):
        code, _, err = run("gateway", "consumer", "add", "ada", f"{option}=\udcff")
        assert code == 2
        assert "must be UTF-8" in err
    db.put("gateway/consumers/ada", "groups: [a]\n".encode("utf-16"))
    assert run("gateway", "consumer", "add-key", "ada", "--note=é")[0] == 0
    known = read_consumer("ada", db.get("gateway/consumers/ada").value)
    assert (known.consumer.groups, len(known.keys)) == (("a",), 1)


def test_public_issuer_cannot_grant_groups_to_every_token(run, db, tmp_path):
    file = tmp_path / "issuers/ci.yaml"
    file.parent.mkdir()
    issuer = "issuer: https://token.actions.githubusercontent.com\naudience: shop\n"
    file.write_text(issuer + "groups: [ci]\n")
    code, _, err = run("gateway", "apply", "--force", "-f", str(file))
    assert (code, "groups: any customer of" in err, db.get("gateway/issuers/ci")) == (1, True, None)
    file.write_text(issuer + "claims: {groups: repository_owner_id}\n")
    assert run("gateway", "apply", "-f", str(file))[0] == 0


def routes(db):
    return [item.key.removeprefix("gateway/routes/") for item in db.items("gateway/routes/")]


@pytest.fixture
def team(run, tmp_path):
    """A folder with the route shop.a, and a store that also has shop.b and others' documents."""
    (tmp_path / "consumers").mkdir()
    (tmp_path / "consumers/shop.ci.yaml").write_text("groups: [a]\n")
    for name in ("shop.a", "shop.b", "shopping.c"):
        (tmp_path / f"{name}.yaml").write_text(f"host: {name}.test\nservice: shop\n")
    assert run("gateway", "apply", "-f", str(tmp_path))[0] == 0
    for name in ("consumers/shop.ci", "shop.b", "shopping.c"):
        (tmp_path / f"{name}.yaml").unlink()
    return "-f", str(tmp_path), "--prune"


def test_prune_deletes_only_routes_with_the_prefix_in_the_same_revision(run, db, team, tmp_path):
    code, out, _ = run("gateway", "diff", *team, "--prefix=shop.")
    assert code == 1
    assert out.startswith(b"--- routes/shop.b (stored)\n+++ (deleted)\n")
    (tmp_path / "shop.a.yaml").write_text("host: new.test\nservice: shop\n")
    before = db.put("other", "")
    code, out, _ = run("gateway", "apply", *team, "--prefix=shop.")
    assert (code, out) == (0, b"routes/shop.a changed\nroutes/shop.b deleted\n")
    assert db.put("other", "") == before + 2
    assert routes(db) == ["shop.a", "shopping.c"]
    assert run("gateway", "diff", *team, "--prefix=shop.")[0] == 0
    assert run("gateway", "apply", *team, "--all")[0] == 0
    assert routes(db) == ["shop.a"]
    assert db.get("gateway/consumers/shop.ci") is not None


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ([], "requires either --prefix"),
        (["--prefix="], "requires either --prefix"),
        (["--prefix=shop.", "--all"], "requires either --prefix"),
        (["--prefix=gateway/routes/"], "has no slash"),
        (["--prefix=shop", "--force"], "also covers shopping.c"),
        (["--prefix=shopping."], "no route with this prefix"),
    ],
)
def test_prune_with_a_doubtful_prefix_is_rejected(run, db, team, options, problem):
    code, _, err = run("gateway", "apply", *team, *options)
    assert code == 2
    assert problem in err
    assert len(routes(db)) == 3


def test_prune_that_opens_a_path_needs_force(run, db, team):
    db.put(
        "gateway/routes/shop.b", "host: shop.a.test\npath: /x\nservice: shop\nallow: {groups: [a]}"
    )
    assert run("gateway", "apply", *team, "--prefix=shop.")[0] == 1
    assert "shop.b" in routes(db)
    assert run("gateway", "apply", *team, "--prefix=shop.", "--force")[0] == 0
    assert "shop.b" not in routes(db)


@pytest.mark.parametrize("rule", ["shop.b.yaml", "local/"])
def test_prune_keeps_a_route_whose_file_git_ignores(run, db, team, tmp_path, rule):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text(f"{rule}\n*.json\n")
    if rule == "local/":
        (tmp_path / "local").mkdir()
        (tmp_path / "local/shop.b.yaml").write_text("service: other\n")
    code, _, err = run("gateway", "apply", *team, "--all")
    assert code == 0
    assert "not pruning routes/shop.b: its file is skipped or ignored" in err
    assert routes(db) == ["shop.a", "shop.b"]


def git(folder, *arguments):
    identity = "-c", "user.name=a", "-c", "user.email=a@b.test"
    subprocess.run(["git", "-C", folder, *identity, *arguments], check=True, capture_output=True)


@pytest.mark.parametrize("later", ["shop.b", "shop.a"])
def test_late_job_undoes_no_newer_commit(run, db, tmp_path, later):
    (folder := tmp_path / "conf/routes").mkdir(parents=True)
    git(tmp_path, "init")
    for name, host in (("shop.a", "a"), (later, "b")):
        (folder / f"{name}.yaml").write_text(f"host: {host}.test\nservice: shop\n")
        git(tmp_path, "add", "conf")
        git(tmp_path, "commit", "-m", host)
    options = "-f", str(folder.parent), "--prune", "--prefix=shop."
    assert run("gateway", "apply", *options)[0] == 0
    git(tmp_path, "checkout", "HEAD~1")
    assert "in commits that" in run("gateway", "diff", *options)[2]
    code, _, err = run("gateway", "apply", *options)
    assert code == 1
    assert f"nothing was written: gateway/routes/{later} changed in commits that" in err
    assert b"b.test" in db.get(f"gateway/routes/{later}").value

    # A later commit that reverts the change is deliberate.
    git(tmp_path, "checkout", "-")
    git(tmp_path, "revert", "--no-edit", "HEAD")
    assert run("gateway", "apply", *options)[0] == 0
    assert routes(db) == ["shop.a"]
    git(tmp_path, "checkout", "HEAD~1")
    assert run("gateway", "apply", *options)[0] == 1
    assert run("gateway", "apply", *options, "--force")[0] == 0
    assert b"b.test" in db.get(f"gateway/routes/{later}").value


@pytest.mark.parametrize("credential", ["the password", "API key"])
def test_file_does_not_revoke_what_a_command_added(run, db, tmp_path, credential):
    (file := tmp_path / "consumers/ada.yaml").parent.mkdir()
    file.write_text("groups: [staff]\n" + api_keys(1))
    if credential == "API key":
        assert run("gateway", "apply", "-f", str(file))[0] == 0
        assert run("gateway", "consumer", "add-key", "ada")[0] == 0
    else:
        db.put("gateway/consumers/ada", new_consumer(password_hash="$2b$04$" + "." * 53))
    before = db.get("gateway/consumers/ada")
    assert f"warning: the files lack {credential}" in run("gateway", "diff", "-f", str(file))[2]
    code, _, err = run("gateway", "apply", "-f", str(file))
    assert (code, db.get("gateway/consumers/ada")) == (1, before)
    assert f"nothing was written: the files lack {credential}" in err

    # Both advised fixes work.
    lacking, stored = file.read_bytes(), run("gateway", "get", "consumers/ada")[1]
    file.write_bytes(stored + b"# reviewed\n")
    assert run("gateway", "apply", "-f", str(file))[:2] == (0, b"consumers/ada changed\n")
    file.write_bytes(lacking)
    assert run("gateway", "apply", "-f", str(file), "--force")[0] == 0
    assert db.get("gateway/consumers/ada").value == lacking


def test_file_replaces_its_own_key(run, db, tmp_path):
    (file := tmp_path / "consumers/ada.yaml").parent.mkdir()
    for keys in (api_keys(1), api_keys(2)):
        file.write_text(keys)
        assert run("gateway", "apply", "-f", str(file))[0] == 0
    assert db.get("gateway/consumers/ada").value.decode() == api_keys(2)


def test_commit_revokes_a_key_that_its_file_had(run, db, tmp_path):
    (file := tmp_path / "consumers/ada.yaml").parent.mkdir()
    git(tmp_path, "init")
    run("gateway", "consumer", "add", "ada")
    for text in (run("gateway", "get", "consumers/ada")[1], b"groups: []\n"):
        file.write_bytes(text)
        git(tmp_path, "add", "consumers")
        git(tmp_path, "commit", "-m", "Edit ada")
        assert run("gateway", "apply", "-f", str(tmp_path))[0] == 0
    assert db.get("gateway/consumers/ada").value == b"groups: []\n"


def test_folder_from_a_config_map_is_read_once(run, db, tmp_path):
    (version := tmp_path / "..2027_01_09_13_00_00.123").mkdir()
    (version / "shop.yaml").write_text("host: a.test\nservice: shop\n")
    (tmp_path / "..data").symlink_to(version.name)
    (tmp_path / "shop.yaml").symlink_to("..data/shop.yaml")
    assert run("gateway", "apply", "-f", str(tmp_path))[:2] == (0, b"routes/shop created\n")


def test_listed_key_can_be_removed_and_replaced(run, db):
    consumer = ("gateway", "consumer")
    key = run(*consumer, "add", "ada", "--group=a", "--note=laptop", "--expires=2099-01-31")[1]
    key_id = digest(key.strip()).hex()[:8]
    db.put("gateway/consumers/bob", "groups: [b]")
    ada, bob = json.loads(run(*consumer, "list", "-w", "json")[1])["consumers"]
    assert bob == {"name": "bob", "groups": ["b"], "keys": []}
    rows = [
        line.replace("|", "").split() for line in run(*consumer, "list")[1].decode().splitlines()
    ]
    assert ["ada", "a", key_id, "laptop", ada["keys"][0]["added"], "2099-01-31"] in rows
    assert ["bob", "b"] in rows
    assert run(*consumer, "remove-key", "ada", key_id)[0] == 0
    assert read_consumer("ada", db.get("gateway/consumers/ada").value).keys == ()
    assert "no key has this ID" in run(*consumer, "remove-key", "ada", key_id)[2]
    assert run(*consumer, "add-key", "ada", "--expires=2020-01-01")[:2] == (2, b"")
    assert run(*consumer, "add-key", "ada")[0] == 0
