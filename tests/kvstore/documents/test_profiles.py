"""A Spring file with several documents is read for one profile."""

import pytest

from kvstore.documents.layers import Layer
from kvstore.documents.parsing.profiles import DOCUMENTS_MAX, EXPRESSION_TOKENS_MAX
from kvstore.documents.parsing.reader import FileSyntaxError, read_file
from tests.kvstore.documents.support import keys_in
from tests.support.write_plans import Prefix

APPLICATION = """\
server: {port: 80, max-threads: 4}
---
spring:
  config.activate:
    on-profile: prod
server: {port: 443}
---
spring.profiles: [dev, test]
server.maxThreads: 1
"""


@pytest.mark.parametrize(
    ("profile", "expected"),
    [
        ("default", {"server/port": "80", "server/max-threads": "4"}),
        ("prod", {"server/port": "443", "server/max-threads": "4"}),
        ("test, prod", {"server/port": "443", "server.maxThreads": "1"}),
    ],
)
def test_profile_overrides_the_shared_document_in_any_spelling(profile, expected):
    assert keys_in("a.yml", APPLICATION, profile=profile) == expected


@pytest.mark.parametrize("profile", ["", "prd"])
def test_error_lists_the_profiles(profile):
    with pytest.raises(FileSyntaxError, match="default, prod, dev, test with --profile"):
        keys_in("a.yml", APPLICATION, profile=profile)


@pytest.mark.parametrize(
    ("shared", "later", "expected"),
    [
        ("db: {url: a}", "db:\n#  url: old", {"db/url": "a"}),
        ("db:", "db: {url: a}", {"db/url": "a"}),
        ("db: {url: a}", "db: {url: }", {"db/url": ""}),
        ("log: {shop: a}", "log: {shop: {sql: b}}", {"log/shop": "a", "log/shop.sql": "b"}),
        ("log: {shop: {sql: b}}", "log: {shop: a}", {"log/shop": "a", "log/shop.sql": "b"}),
    ],
)
def test_profile_overrides_only_the_properties_that_it_sets(shared, later, expected):
    text = f"{shared}\n---\nspring.profiles: prod\n{later}"
    assert keys_in("a.yml", text, profile="prod") == expected


def test_list_in_properties_is_replaced_whole():
    text = "a[0]=x\na[1]=y\nb=1\n#---\nspring.config.activate.on-profile=prod\na[0]=z\n"
    assert keys_in("a.properties", text, profile="prod") == {"a[0]": "z", "b": "1"}


@pytest.mark.parametrize(
    ("expression", "matches"),
    [("!a", False), ("b | a", True), ("a & b", False), ("a & !(b | c)", True), ("b & c, a", True)],
)
def test_profile_expressions(expression, matches):
    text = f"x: 1\n---\nspring.profiles: '{expression}'\nextra: 1"
    assert ("extra" in keys_in("a.yml", text, profile="a")) == matches


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ("spring.profiles: (a", "line 3: invalid profile expression"),
        ("spring.profiles: a b", "line 3: invalid profile expression"),
        (f"spring.profiles: '{'!' * EXPRESSION_TOKENS_MAX}a'", "at most 128"),
        ("x: 2\nx: 3", "line 4: duplicate key x"),
        ("- x", "line 3: expected 'name: value'"),
        ("x: 1\n---\n" * DOCUMENTS_MAX, "more than 64 documents"),
    ],
    ids=range(6),
)
def test_invalid_document_is_rejected(document, message):
    with pytest.raises(FileSyntaxError, match=message):
        keys_in("a.yml", f"x: 1\n---\n{document}", profile="default")


def test_document_for_a_platform_is_reported():
    data = b"a: 1\n---\nspring.config.activate.on-cloud-platform: kubernetes"
    (warning,) = read_file(data, "a.yml", prefix=b"", profile="default").warnings
    assert "line 3 is skipped" in warning


@pytest.mark.parametrize(
    ("shared", "profile", "url"),
    [
        ("spring.profiles.group.prod: [mq, prod-db]", "prod", "prod"),
        (
            "spring.profiles.group: {live-eu: 'mq,prod', prod: 'live-eu, prod-db'}",
            "live-eu",
            "prod",
        ),
        ("spring.profiles.group.prod[0]: prod-db", "prod", "prod"),
        ("spring.profiles.group.prod: prod-db", "default", "dev"),
        ("spring.profiles.include: prod-db", "default", "prod"),
        ("spring.profiles.default: prod-db", "default", "prod"),
        ("spring.profiles: {default: a, group: {a: prod-db}}", "default", "prod"),
        ("spring.profiles: {default: prod-db, active: a}", "default", "dev"),
        ("spring.profiles: {default: prod-db, include: a}", "default", "dev"),
        ("spring.profiles.active[0]: prod-db", "default", "prod"),
        ("spring.profiles: {active: prod-db, group: {a: b}}", "a", "dev"),
        ("spring.profiles: {active: '${UNSET}', group: {a: prod-db}}", "a", "prod"),
        ("spring.profiles.group.prod: mq, ${DB:prod-db}", "prod", "prod"),
        ("spring.profiles.group.prod: ${app.db:x}\napp: {db: prod-db}", "prod", "prod"),
        ("---\nspring.profiles: prod\nspring.profiles.include: prod-db", "prod", "prod"),
    ],
)
def test_groups_and_includes_are_followed(shared, profile, url):
    text = f"url: dev\n{shared}\n---\nspring.config.activate.on-profile: prod-db\nurl: prod"
    assert keys_in("a.yml", text, profile=profile)["url"] == url


@pytest.mark.parametrize("member", ["${DB}", "${DB:${OTHER:a}}", "${long}"])
def test_profile_that_the_file_does_not_determine_is_rejected(member):
    text = f"spring.profiles.group.prod: {member}\nlong: {'a' * 257}\n---\nurl: a"
    with pytest.raises(FileSyntaxError, match="placeholder under spring"):
        keys_in("a.yml", text, profile="prod")


@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize("condition", ["on-profile", "on-cloud-platform"])
def test_condition_of_one_layer_does_not_govern_the_others(condition, whole):
    base, prod = Layer(b"base/", {b"pool": b"5"}, {}), Prefix()
    prod.write({"spring": {"config": {"activate": {condition: "x"}}}, "host": "a"}, whole=whole)
    assert prod.merged("properties") == f"spring.config.activate.{condition}=x\nhost=a\n"
    assert prod.merged("properties", base) == "pool=5\nhost=a\n"
    assert prod.merged("yaml", base) == 'pool: "5"\nhost: a\n'
