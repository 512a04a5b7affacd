"""The agent's copies of documents, and the credentials that they belong to."""

from __future__ import annotations

import math
import time
from base64 import b64encode, urlsafe_b64encode
from pathlib import Path

import jwt
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.agent.config_url import copies as module
from kvstore.agent.config_url.copies import Copies, Copy, Document, Subject
from kvstore.agent.config_url.credential import Credential, credential_of

SHOP = Subject("kvs_secret", ["config/shop/"], "json")
GOLDEN_NAME = (
    "74bbd3906095bdfe7311c4f271e2c753-80059b38d2d311bae1d761001768d95a-"
    "9a3d664c0dedf164ca6f75320f701964-0"
)
GOLDEN = bytes.fromhex(
    "4b56434f5059310ae8029e09fb28c6615b1b45410c238f20f9576f75e0a1ce390100000000000000df62079b"
    "576ef8ac2fb1dcc5a2416e01bb72c659d9bf5d214eb5d073057cd1d0d4261ef47d8d4eab136a6608e137204a"
    "1dc3a857a427d6023e2677de699c08cbe989117ca1259f31"
)


class Clock:
    def __init__(self) -> None:
        self.now = 1_000_000.0

    def __call__(self) -> float:
        return self.now


def document(body: bytes = b"hunter2", revision: int = 5) -> Document:
    return Document([("ETag", f'"{body.hex()}"'), ("X-Kvstore-Revision", str(revision))], body)


def save(copies: Copies, subject: Subject = SHOP, body: bytes = b"hunter2") -> None:
    copies.save(subject, document(body), math.inf)


def body_of(copies: Copies, subject: Subject = SHOP) -> bytes | None:
    copy = copies.load(subject)
    return copy and copy.document.body


def expiring(at: float, subject: str = "shop") -> Subject:
    return SHOP._replace(token=jwt.encode({"exp": at, "sub": subject}, "k" * 32))


def test_golden_file_is_readable(tmp_path: Path) -> None:
    (tmp_path / GOLDEN_NAME).write_bytes(GOLDEN)
    copy = Copies(tmp_path).load(SHOP)
    assert copy is not None
    assert copy.document == document()


def test_copy_survives_a_restart_and_ages_from_its_last_confirmation(tmp_path: Path) -> None:
    clock = Clock()
    copies = Copies(tmp_path, clock)
    save(copies)
    inode = (tmp_path / SHOP.file_name()).stat().st_ino
    clock.now += 100
    save(copies)
    assert (tmp_path / SHOP.file_name()).stat().st_ino == inode
    clock.now += 20
    copies.confirm(SHOP, '"another"')
    assert copies.load(SHOP) == Copy(document(), 20)
    copies.confirm(SHOP, document().header("etag"))
    clock.now += 3
    assert Copies(tmp_path, clock).load(SHOP) == Copy(document(), 3)


def test_files_reveal_no_token_prefix_or_value(tmp_path: Path) -> None:
    save(Copies(tmp_path))
    (path,) = tmp_path.iterdir()
    for secret in (b"kvs_secret", b"config/shop", b"hunter2"):
        assert secret not in path.name.encode() + path.read_bytes()
    assert path.stat().st_mode & 0o777 == 0o600


SUBJECTS = st.builds(
    Subject,
    st.sampled_from(["anonymous", "a", "token"]),
    st.lists(st.sampled_from(["a", "b", "a,b", "token"]), max_size=2),
    st.sampled_from(["", "json", "token"]),
)


@given(SUBJECTS, SUBJECTS)
def test_different_requests_never_share_a_file(first: Subject, second: Subject) -> None:
    assert (first.file_name() == second.file_name()) == (first == second)


def test_corrupt_or_misplaced_file_is_reported_and_replaced(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    other = SHOP._replace(format="yaml")
    save(Copies(tmp_path))
    content = (tmp_path / SHOP.file_name()).read_bytes()
    for subject, damaged in ((other, content), *((SHOP, content[:n]) for n in (0, 20, 39, -1))):
        (tmp_path / subject.file_name()).write_bytes(damaged)
        copies = Copies(tmp_path)
        caplog.clear()
        assert copies.load(subject) is None
        assert "corrupt" in caplog.text
        save(copies, subject)
        assert body_of(copies, subject) == b"hunter2"


def test_rejections_delete_only_what_they_cover(tmp_path: Path) -> None:
    subjects = [SHOP, SHOP._replace(format="yaml"), SHOP._replace(prefixes=["cart/"])]
    subjects.append(SHOP._replace(token="kvs_other"))
    copies = Copies(tmp_path)
    for subject in subjects:
        save(copies, subject)
    copies.reject_prefixes(SHOP)
    assert [bool(Copies(tmp_path).load(each)) for each in subjects] == [False, False, True, True]
    copies.reject_token(SHOP.token)
    assert [bool(Copies(tmp_path).load(each)) for each in subjects] == [False, False, False, True]


def test_slow_response_does_not_undo_a_later_one(tmp_path: Path) -> None:
    copies, sent_at = Copies(tmp_path), time.monotonic()
    copies.save(SHOP, document(b"new", 9), sent_at)
    copies.save(SHOP, document(b"old", 8), sent_at)
    assert body_of(copies) == b"new"
    copies.save(SHOP, document(b"restored from a backup", 2), math.inf)
    assert body_of(copies) == b"restored from a backup"
    copies.reject_token(SHOP.token)
    copies.save(SHOP, document(b"late", 10), sent_at)
    assert body_of(copies) is None


def test_expired_jwt_gets_no_copy_and_is_evicted_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "COPIES_MAX", 2)
    clock = Clock()
    copies, short = Copies(tmp_path, clock), expiring(clock.now + 60)
    save(copies)
    save(copies, short)
    clock.now += 59
    assert body_of(copies, short) == b"hunter2"
    clock.now += 1
    assert body_of(copies, short) is None
    save(copies, expiring(clock.now + 60))
    assert body_of(copies) == b"hunter2"


@pytest.mark.parametrize(("limit", "value"), [("COPIES_MAX", 2), ("BYTES_MAX", 2500)])
def test_least_recently_confirmed_copy_is_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(module, limit, value)
    copies = Copies(tmp_path)
    for name in "abac":
        save(copies, SHOP._replace(token=name), bytes(300))
    assert [name for name in "abc" if copies.load(SHOP._replace(token=name))] == ["a", "c"]
    assert len(list(tmp_path.iterdir())) == 2


@pytest.mark.parametrize(
    ("authorization", "token"),
    [
        ("", "anonymous"),
        ("Bearer ", "anonymous"),
        ("bearer abc", "abc"),
        ("abc.12", "abc.12"),
        ("Basic " + b64encode(b":").decode(), "anonymous"),
        ("Basic " + b64encode(b":a>>>???").decode(), "a>>>???"),
        ("Basic " + urlsafe_b64encode(b":a>>>???").decode(), "a>>>???"),
    ],
)
def test_every_spelling_of_a_token_is_one_credential(authorization: str, token: str) -> None:
    assert credential_of({"Authorization": authorization}) == Credential(f"Bearer {token}", token)


@pytest.mark.parametrize("encoded", [b64encode(b"ann:secret").decode(), "not base64", "/w=="])
def test_password_is_forwarded_but_is_no_token(encoded: str) -> None:
    header = f"Basic {encoded}"
    assert credential_of({"Authorization": header}) == Credential(header, None)
