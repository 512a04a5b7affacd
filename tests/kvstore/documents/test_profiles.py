"""A Spring file with several documents is read for one profile."""

import pytest

from kvstore.documents.parsing.profiles import DOCUMENTS_MAX, EXPRESSION_TOKENS_MAX
from kvstore.documents.parsing.reader import FileSyntaxError, read_file
from tests.kvstore.documents.support import keys_in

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


def test_unsupported_activation_is_reported():
    data = b"spring.profiles.include: db\n---\nspring.config.activate.on-cloud-platform: kubernetes"
    includes, platform = read_file(data, "a.yml", prefix=b"", profile="default").warnings
    assert "not followed" in includes
    assert "line 3 is skipped" in platform
