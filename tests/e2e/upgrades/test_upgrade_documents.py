"""The largest document is written in one revision."""

import json
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from kvstore import connect
from kvstore.types import DOCUMENT_LEAVES_MAX
from tests.e2e.cluster import Cluster
from tests.e2e.processes import Member
from tests.e2e.versions import run

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def request(member: Member, method: str, path: str) -> Any:
    with closing(HTTPConnection(urlsplit(member.client_url).netloc, timeout=60)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        if response.status >= 500:
            raise HTTPException(response.read())
        return json.load(response)


def document(member: Member, prefix: str) -> Any:
    return request(member, "GET", f"/v1/config?prefix={prefix}&format=json")


@pytest.mark.timeout(300)
def test_largest_document_is_rolled_out_and_reverted_in_one_revision(
    cluster: Cluster, tmp_path: Path
) -> None:
    member, file = cluster.followers()[0], tmp_path / "large.json"
    old, new = (
        {f"{name}-{n}": n for n in reversed(range(DOCUMENT_LEAVES_MAX))} for name in ("old", "new")
    )

    def only_revision(expected: dict[str, int], output: object) -> int:
        is_equal = list(document(member, "large/").items()) == list(expected.items())
        assert is_equal, str(output)[-500:]
        with connect(member.client_url) as db:
            [revision] = {item.revision for item in db.items("large/")}
        return revision

    options = ["--prune", "--keys-only", "--prefix=large/", str(file)]
    file.write_text(json.dumps(old))
    only_revision(old, run(member, "apply", "--yes", *options))
    file.write_text(json.dumps(new))
    committed = only_revision(new, run(member, "rollout", "--steps=none", *options))
    only_revision(old, run(member, "revert", "--keys-only", str(committed)))
    only_revision(new, request(member, "POST", f"/v1/revert/large/?revision={committed}"))
