"""A team needs permissions only for the documents that it changes."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from kvstore.client import Client, prefix_end
from kvstore.types import PermissionType
from tests.kvstore.cli.conftest import ask_in_memory

pytest_plugins = ["kvstore.testing.fixtures"]

type Run = Callable[..., tuple[int, bytes, str]]


@pytest.fixture(autouse=True)
def team(kvstore_server: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    """Log in as a user who may change the routes ``shop*``, and read the routes ``blog*``."""
    monkeypatch.chdir(tmp_path)
    for name in ("shop", "shop-api", "blog", "other"):
        Path(f"{name}.yaml").write_text(f"host: {name}.test\nservice: shop\n")
    with kvstore_server.connect() as store:
        root = Client()
        root.transport = store.transport
        for name in ("root", "team"):
            root.user_add(name, name)
            root.role_add(name)
            root.user_grant_role(name, name)
        for kind, name in ((PermissionType.READWRITE, "shop"), (PermissionType.READ, "blog")):
            prefix = f"gateway/routes/{name}".encode()
            root.role_grant_permission("team", kind, prefix, prefix_end(prefix))
        root.role_grant_permission(
            "team", PermissionType.WRITE, b"services/shop/", b"services/shop0"
        )
        root.auth_enable()
    with kvstore_server.connect(user="team", password="team") as store:
        ask_in_memory(store, monkeypatch)
        yield


def test_team_manages_its_routes_and_learns_which_checks_were_skipped(run: Run) -> None:
    files = "-f", "shop.yaml", "-f", "shop-api.yaml"
    code, out, err = run("gateway", "apply", *files)
    assert (code, out) == (0, b"routes/shop created\nroutes/shop-api created\n")
    assert "exposes a service without permission to read gateway/routes/" in err
    assert "have instances without permission to read services/" in err
    assert "a service public without permission to read gateway/routes/" in err
    assert "consumers" not in err
    assert run("gateway", "diff", *files)[:2] == (0, b"")
    assert run("gateway", "delete", "shop")[:2] == (0, b"routes/shop deleted\n")


def test_team_is_warned_about_conflicts_among_the_routes_that_it_applies(run: Run) -> None:
    Path("shop-api.yaml").write_text("host: shop.test\nservice: shop\nallow: {groups: [staff]}\n")
    assert run("gateway", "apply", "-f", "shop-api.yaml")[0] == 0
    files = "-f", "shop.yaml", "-f", "shop-api.yaml"

    Path("shop.yaml").write_text("service: shop\nby_name: true\n")
    code, _, err = run("gateway", "apply", *files)
    assert code == 0
    assert "route shop can never apply: route shop-api restricts access" in err
    assert "exposes a service without permission to read gateway/routes/" in err

    Path("shop.yaml").write_text("service: shop\nby_name: true\nallow: {groups: [services]}\n")
    assert "can never apply" not in run("gateway", "apply", *files)[2]


def test_team_cannot_delete_its_own_rule_unforced(run: Run) -> None:
    Path("shop.yaml").write_text("host: a.test\nservice: shop\nallow: {groups: [a]}")
    assert run("gateway", "apply", "-f", "shop.yaml")[0] == 0
    code, _, err = run("gateway", "delete", "shop")
    assert (code, "deleting route shop exposes service shop" in err) == (1, True)


def test_permission_errors_name_the_keys(run: Run) -> None:
    for command, missing in {
        "apply -f shop.yaml -f other.yaml": "read gateway/routes/other",
        "apply -f shop.yaml -f blog.yaml": "write gateway/routes/blog",
        "apply -f shop.yaml --wait": "read gateway/members/, which --wait needs",
        "diff -f other.yaml": "read gateway/routes/other",
        "delete blog": "write gateway/routes/blog",
        "get other": "read gateway/routes/other",
        "explain GET http://shop/": "read services/",
        "status": "read services/",
        "consumer add ada": "write gateway/consumers/ada",
        "consumer add-key ada": "read gateway/consumers/ada",
    }.items():
        code, _, err = run("gateway", *command.split())
        assert code != 0, command
        assert f"this user may not {missing}:" in err, command


def test_list_has_the_documents_that_the_user_may_read(run: Run) -> None:
    assert run("gateway", "apply", "-f", "shop.yaml")[0] == 0
    code, out, err = run("gateway", "get")
    assert (code, out) == (0, b"routes/shop\n")
    assert "only what you may read of gateway/routes/" in err


def test_prune_keeps_a_route_that_the_team_could_not_create_again(
    run: Run, kvstore_server: Any
) -> None:
    with kvstore_server.connect(user="root", password="root") as root:
        root.put("gateway/routes/blog", "{host: www.test, service: blog}")
        root.put("gateway/routes/shop-www", "{host: www.test, path: /shop/*, service: shop}")
        root.put("gateway/routes/shop-x", "{host: www.test, path: /shop/x, service: shop}")
    options = "-f", "shop-api.yaml", "--prune", "--prefix=shop-"
    assert b"shop-www" not in run("gateway", "diff", *options)[1]
    code, out, err = run("gateway", "apply", *options)
    assert (code, out) == (0, b"routes/shop-api created\nroutes/shop-x deleted\n")
    assert "not pruning routes/shop-www without --force" in err
    assert b"routes/shop-www deleted" in run("gateway", "apply", *options, "--force")[1]
