"""``token create --read --write``: a service's role and token in one command."""

from contextlib import nullcontext

import pytest

from kvstore.client import Client
from kvstore.errors import KvError

pytest_plugins = ["kvstore.testing.fixtures"]

CREATE = ("token", "create", "shop", "--read", "config/shop/", "--write", "services/shop/")


@pytest.mark.parametrize("command", ["token create", "init client"])
def test_token_has_exactly_the_named_access(
    command, run, db, kvstore_server, tmp_path, monkeypatch
):
    if command == "token create":
        code, token, err = run(*CREATE)
    else:
        admin = nullcontext(Client.of(db.transport))
        monkeypatch.setattr("kvstore.cli.init.commands._admin_client", lambda _: admin)
        run("init", str(tmp_path / "prod"), "n1=127.0.0.1")
        code, _, err = run("init", "client", str(tmp_path / "prod"), *CREATE[2:])
        token = (tmp_path / "prod/clients/shop/token").read_bytes()
    assert (code, "authentication is off" in err) == (0, True)
    for line in ("user add root:pw", "user grant-role root root", "auth enable"):
        assert run(*line.split())[0] == 0
    with kvstore_server.connect(user="shop", password=token.decode().strip()) as shop:
        shop.put("services/shop/1", "a:1")
        assert shop.get("services/shop/1")
        assert shop.get("config/shop/port") is None
        with pytest.raises(KvError, match="permission denied"):
            shop.put("config/shop/port", "1")
        with pytest.raises(KvError, match="permission denied"):
            shop.get("config/shopping/port")


def test_existing_role_is_reused_if_equal_and_never_changed(run, db):
    run(*CREATE)
    before = run("role", "get", "shop")
    assert run(*CREATE)[0] == 1
    run("token", "revoke", "shop")
    for other in (CREATE[:5], (*CREATE, "--read", "more/")):
        assert "already exists with other permissions" in run(*other)[2]
    assert run(*CREATE)[0] == 0
    assert run("role", "get", "shop") == before


@pytest.mark.parametrize(
    "line",
    ["a", "a --read=", "root --read=a/", "a --read=a/ --role=typo", "a --read=a/ --expires=soon"],
)
def test_rejected_token_leaves_no_role(run, db, line):
    assert run("token", "create", *line.split())[0] != 0
    client = Client.of(db.transport)
    assert client.role_list().roles == []
    assert client.token_list().tokens == []
