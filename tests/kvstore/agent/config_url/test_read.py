"""The requests whose responses the agent may keep, or replace with a copy."""

import pytest
from aiohttp.test_utils import make_mocked_request

from kvstore.agent.config_url.read import Read
from kvstore.agent.default_token import DefaultToken


@pytest.mark.parametrize("mode", ["", "&explain", "&explain&against=b/", "&stored"])
def test_only_a_document_has_a_copy(mode: str) -> None:
    request = make_mocked_request("GET", f"/v1/config?prefix=a/&format=json{mode}")
    assert Read(request, DefaultToken()).is_kept == (not mode)
