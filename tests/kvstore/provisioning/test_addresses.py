"""The addresses of members, and the URLs that follow from them."""

import pytest

from kvstore.provisioning.addresses import MemberAddress, parse_members


@pytest.mark.parametrize(
    ("text", "host", "ports"),
    [
        ("n1=10.0.0.1", "10.0.0.1", (2379, 2380)),
        ("n1=[fd00::1]:2479", "fd00::1", (2479, 2480)),
        ("n1=KV.Example.:1:9", "kv.example", (1, 9)),
    ],
)
def test_address_has_default_ports_and_a_normalized_host(text, host, ports):
    assert parse_members([text]) == [MemberAddress("n1", host, *ports)]


def test_member_with_a_host_name_listens_on_all_addresses():
    named, numeric = parse_members(["n1=kv.example", "n2=10.0.0.2"])
    assert named.listen_url(2379) == "https://0.0.0.0:2379"
    assert numeric.listen_url(2379) == "https://10.0.0.2:2379"
