"""The format ``dotnet`` has each name once, by .NET's rules for colons and case."""

import json

import pytest

from kvstore.documents.layers import Layer
from tests.support.write_plans import Prefix

BASE = Layer(b"base/", {b"": b'{"Cache": {"Url": "old", "Size": 1}, "Hosts": ["a", "b"]}'}, {})
CACHE, HOSTS = {"Url": "old", "Size": 1}, ["a", "b"]


@pytest.mark.parametrize(
    ("override", "expected"),
    [
        ({"Cache:Url": "new"}, {"Cache": {"Size": 1}, "Hosts": HOSTS, "Cache:Url": "new"}),
        ({"Cache": {"URL": "new"}}, {"Cache": {"Size": 1, "URL": "new"}, "Hosts": HOSTS}),
        ({"Cache.Url": "new"}, {"Cache": {"Url": "new", "Size": 1}, "Hosts": HOSTS}),
        ({"hosts": ["c"]}, {"Cache": CACHE, "hosts": ["c"]}),
        ({"Hosts:0": "c"}, {"Cache": CACHE, "Hosts": {"1": "b"}, "Hosts:0": "c"}),
        ({"Hosts": {"0": "c"}}, {"Cache": CACHE, "Hosts": {"1": "b"}, "Hosts:0": "c"}),
        ({"Hosts": {"x": {"y": "c"}}}, {"Cache": CACHE, "Hosts": HOSTS, "Hosts:x:y": "c"}),
    ],
)
def test_later_layer_overrides_in_any_spelling(override, expected):
    prod = Prefix()
    prod.write(override)
    assert json.loads(prod.merged("dotnet", BASE)) == expected
    assert prod.merged("json", BASE) != prod.merged("dotnet", BASE) or "Cache.Url" in override


def test_one_layer_may_repeat_a_name_only_with_the_same_value():
    assert Prefix({"A/b": "1", "a:B": "1"}).merged("dotnet") == '{"A":{"b":"1"}}\n'
    with pytest.raises(ValueError, match="'A/b' and 'a:B' set the same name"):
        Prefix({"A/b": "1", "a:B": "2"}).merged("dotnet")


def test_override_of_one_field_keeps_the_rest_of_a_list():
    base = Layer(
        b"base/", {b"": b'{"Log": {"To": [{"Name": "a"}, {"Name": "b", "Path": "c"}]}}'}, {}
    )
    prod = Prefix()
    prod.write({"Log": {"To": {"1": {"Path": "d"}}}})
    assert json.loads(prod.merged("dotnet", base)) == {
        "Log": {"To": [{"Name": "a"}, {"Name": "b"}], "To:1:Path": "d"}
    }
