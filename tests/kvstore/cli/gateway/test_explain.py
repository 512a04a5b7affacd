"""The ``kvstore gateway explain`` command."""

import json
from hashlib import sha256

import pytest

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def gateway(run, db):
    db.put("services/web/1", "10.0.0.7:80")
    db.put("services/web/2", '{"address": "10.0.0.8:80", "draining": true}')
    digest = sha256(b"secret").hexdigest()
    db.put("gateway/consumers/ada", f"groups: [staff]\nkeys:\n  - sha256: {digest}\n")
    db.put("gateway/routes/shop", "path: /shop/*\nservice: web\nallow: {groups: [staff]}\n")
    return lambda *arguments: run("gateway", "explain", *arguments)


def test_output_names_the_route_consumer_and_instances(gateway):
    code, out, err = gateway("GET", "http://x/shop/a?b", "-H", "X-API-Key: secret")
    text = out.decode()
    assert (code, err) == (0, "")
    assert "consumer: ada (groups: staff)" in text
    assert "by route shop" in text
    assert "1 (10.0.0.7:80): eligible" in text
    assert "2 (10.0.0.8:80): no, it is draining" in text
    assert "GET /shop/a?b" in text


def test_rejected_request_exits_with_an_error(gateway):
    assert gateway("GET", "http://x/shop/a")[0] == 1
    assert gateway("GET", "http://x/shop/a", "--consumer=ada")[0] == 0
    assert b"401" in gateway("GET", "http://x/shop/a", "-H", "X-API-Key: wrong")[1]
    assert "gateways would respond with 501" in gateway("get", "http://x/")[2]
    assert gateway("GET", "http://x/", "-H", "a: b\r\nc: d")[0] == 2
    assert "consumer bob not found" in gateway("GET", "http://x/", "--consumer=bob")[2]


def test_ejected_instance_is_not_eligible(gateway, db):
    db.put("services/web/3", "10.0.0.9:80")
    db.put("gateway/members/g/1", '{"aside": ["services/web/3", "services/web/gone"]}')
    text = gateway("GET", "http://x/shop/a", "--consumer=ada")[1].decode()
    assert "3 (10.0.0.9:80): no, it is ejected: it failed in 1 of 1 gateway processes" in text


def instances_for(gateway, *arguments):
    explanation = json.loads(gateway("GET", *arguments, "-w=json")[1])
    return {each["name"]: each["why_not"] for each in explanation["instances"]}


def test_failed_instances_are_tried_if_no_other_is_left(gateway, db):
    status = {"aside": ["services/web/1"], "faults": {"services/web/1": "health check timed out"}}
    db.put("gateway/members/g/1", json.dumps(status))
    arguments = "GET", "http://x/shop/a", "--consumer=ada"
    out = gateway(*arguments)[1]
    assert b"\nall instances have failed, so gateways try them anyway\n" in out
    assert b"1 of 1 gateway processes (health check timed out)" in out
    db.put("services/web/3", "10.0.0.9:80")
    assert b"anyway" not in gateway(*arguments)[1]


def test_ejection_does_not_affect_another_service_at_the_same_address(gateway, db):
    db.put("services/api/1", "10.0.0.7:80")
    db.put("gateway/members/g/1", '{"aside": ["services/web/1"]}')
    assert instances_for(gateway, "http://api/") == {"1": ""}


def test_starting_instance_is_eligible_only_if_no_other_is_healthy(gateway, db):
    db.put("services/api/1", '{"address": "10.0.0.7:81", "health": "/up"}')
    db.put("gateway/members/g/1", '{"starting": ["services/api/1"]}')
    assert instances_for(gateway, "http://api/") == {"1": ""}
    db.put("services/api/2", "10.0.0.8:81")
    expected = {"1": "it awaits its first health check", "2": ""}
    assert instances_for(gateway, "http://api/") == expected


def test_sticky_route_names_the_instance_of_the_client(gateway, db):
    names = [f"127.0.0.1:2614{number}" for number in (1, 2, 3)]
    for name, weight in zip(names, (1, 3, 1), strict=True):
        db.put(f"services/chat/{name}", json.dumps({"address": name, "weight": weight}))
    db.put("gateway/routes/chat", "host: chat.test\nservice: chat\nsticky: header:x-user\n")

    def eligible(*headers):
        reasons = instances_for(gateway, "http://chat.test/", *headers)
        return [name for name, why_not in reasons.items() if not why_not]

    assert eligible() == names
    # The instances that the proxy chooses for these clients.
    for user, index in (("a", 2), ("b", 0), ("c", 1)):
        assert eligible("-H", f"x-user: {user}") == [names[index]]
    db.put("gateway/members/g/1", json.dumps({"aside": [f"services/chat/{names[2]}"]}))
    assert eligible("-H", "x-user: a") in ([names[0]], [names[1]])


def test_revision_explains_a_past_configuration(gateway, db):
    before = db.get("gateway/routes/shop").revision
    db.delete("gateway/routes/shop", force=True)
    now, then = (
        json.loads(gateway("GET", "http://x/shop/a", "-w=json", "--consumer=ada", *more)[1])
        for more in ((), (f"--revision={before}",))
    )
    assert (now["route"], now["refusal"]["status"]) == ("", 404)
    assert (then["route"], then["refusal"], then["consumer"]) == ("shop", None, "ada")


def test_invalid_document_falls_back_to_its_last_valid_version(gateway, db):
    key = "X-API-Key: secret"
    invalid = db.put("gateway/routes/shop", "path: /shop/*\nservce: web\n", force=True)
    code, out, err = gateway("GET", "http://x/shop/a", "-H", key)
    assert (code, b"by route shop" in out) == (0, True)
    assert 'gateway/routes/shop, line 2: unknown field "servce"' in err
    assert err.count("its last valid version is in effect") == 1
    # A later valid version is not used as the fallback.
    db.put("gateway/routes/shop", "path: /store/*\nservice: web\n", force=True)
    assert gateway("GET", "http://x/shop/a", "-H", key, f"--revision={invalid}")[0] == 0
    db.put("gateway/routes/shop", "path: /shop/*\nservice: web\nallow: {groups: [staff]}")
    db.put("gateway/consumers/ada", "grups: [staff]", force=True)
    _, out, err = gateway("GET", "http://x/shop/a", "-H", key)
    assert out.startswith(b"401")
    assert "no version is in effect" in err


def test_route_without_a_valid_version_blocks_its_service(gateway, db):
    db.put("services/store/1", "10.0.0.9:80")
    assert gateway("GET", "http://store/")[0] == 0
    db.put("gateway/routes/new", "servce: store", force=True)
    code, out, err = gateway("GET", "http://store/")
    assert (code, b"503: Service store cannot be called by name right now" in out) == (1, True)
    assert "no version is in effect" in err


def test_explain_and_status_agree_on_the_version_in_effect(gateway, run, db):
    def in_effect():
        (row,) = json.loads(run("gateway", "status", "-w=json")[1])["wrong_documents"]
        return row["in_effect"]

    revision = db.put(
        "gateway/routes/shop", '{"path": "/shop/*", "service": "web", "allow', force=True
    )
    assert in_effect() == "last valid version"
    assert gateway("GET", "http://x/shop/a")[1].startswith(b"401")
    assert run("compaction", str(revision))[0] == 0
    assert in_effect() == "none: its requests are rejected"
    assert gateway("GET", "http://x/shop/a")[1].startswith(b"503: The route shop is invalid")
    member = {"revisions": {"": revision}, "fallbacks": ["gateway/routes/shop"]}
    db.put("gateway/members/g/1", json.dumps(member))
    assert in_effect().startswith("last valid version in 1 of 1 processes")
    assert "1 of 1 gateway processes still use its last valid" in gateway("GET", "http://x/")[2]


def test_public_address_has_no_service_names_and_a_redirect_is_no_error(gateway, db):
    db.put("services/store/1", "10.0.0.9:80")
    code, out, _ = gateway("GET", "http://x/store", "-H", "Accept: text/html")
    assert (code, out.startswith(b"302: Redirect to /store/.")) == (0, True)
    code, out, _ = gateway("GET", "http://x/store/", "--public")
    assert (code, out.startswith(b"404: No route matches")) == (1, True)


def test_host_that_has_named_a_service_does_not_fall_back_to_the_path(run, db):
    db.put("services/users/1", "10.0.0.1:80")
    assert run("gateway", "explain", "GET", "http://cart/users/7")[0] == 0
    db.put("gateway/members/short-hosts", "cart\n")
    code, out, _ = run("gateway", "explain", "GET", "http://cart/users/7")
    assert (code, b"No instance of cart is registered" in out) == (1, True)
