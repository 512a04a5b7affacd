"""The advice in a member's logs and error messages."""

import pytest

from kvstore.member.node.formatting import lost_data_advice


@pytest.mark.parametrize(("name", "word"), [("m0", "m0"), ("rack 1", "'rack 1'")])
def test_advised_name_is_quoted_only_if_a_shell_needs_it(name: str, word: str) -> None:
    advice = lost_data_advice(name)
    assert f"'kvstore member replace {word}' against" in advice
    assert f"--replace {word}'. Then" in advice
