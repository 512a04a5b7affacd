"""Detection of PEM private keys."""

import json
import textwrap

import pytest

from kvstore.util.private_keys import contains_private_key


def pem(label: str, headers: str = "") -> str:
    return f"-----BEGIN {label}-----\n{headers}{'A' * 64}\n-----END {label}-----\n"


@pytest.mark.parametrize(
    "text",
    [
        pem("PRIVATE KEY"),
        pem("OPENSSH PRIVATE KEY"),
        pem("PGP PRIVATE KEY BLOCK", "\n"),
        pem("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\n"),
        pem("EC PRIVATE KEY").replace("\n", "\r\n"),
        pem("CERTIFICATE") + pem("PRIVATE KEY"),
        "key: |\n" + textwrap.indent(pem("PRIVATE KEY"), "    "),
        json.dumps({"private_key": pem("PRIVATE KEY")}),
    ],
)
def test_private_key_is_found(text: str) -> None:
    assert contains_private_key(text.encode())


@pytest.mark.parametrize(
    "text",
    [
        "",
        pem("CERTIFICATE"),
        pem("PUBLIC KEY"),
        "# The file starts with -----BEGIN PRIVATE KEY-----\nkey_file = tls.key\n",
        "-----BEGIN PRIVATE KEY-----\n...\n-----END PRIVATE KEY-----\n",
    ],
)
def test_public_text_is_not_a_private_key(text: str) -> None:
    assert not contains_private_key(text.encode())
