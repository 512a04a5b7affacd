"""The agent's copies of documents, and the credentials that they belong to."""

import hmac
import math
import time
from base64 import b64encode, urlsafe_b64encode
from pathlib import Path

import jwt
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.agent.config_url import copies as module
from kvstore.agent.config_url.copies import Copies, Copy, Source, Subject
from kvstore.agent.config_url.credential import Credential, credential_of
from kvstore.agent.config_url.document import Document
from kvstore.agent.config_url.position import RESTORE_BUMP, Position
from wal.encryption import Keyring

NOW = Position(cluster_id=7, revision=5, auth_revision=3)
SERVICE_TOKEN = "kvs_" + "a" * 52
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
    copies.save(subject, document(body), math.inf, NOW)


def body_of(copies: Copies, subject: Subject = SHOP) -> bytes | None:
    copy = copies.load(subject)
    return copy and copy.document.body


def expiring(at: float, subject: str = "shop") -> Subject:
    return SHOP._replace(
        token=jwt.encode({"exp": at, "sub": subject}, jwt.Key.from_secret("k" * 32))
    )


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
    st.just(False),
    st.just(()),
    st.just(()),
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
    layered = SHOP._replace(prefixes=["cart/", *SHOP.prefixes])
    copies = Copies(tmp_path)
    for subject in (*subjects, layered):
        save(copies, subject)
    copies = Copies(tmp_path)
    copies.reject(SHOP.token, SHOP.prefixes, NOW)
    assert Copies(tmp_path).load(layered) is None
    assert [bool(Copies(tmp_path).load(each)) for each in subjects] == [False, False, True, True]
    copies.reject(SHOP.token, (), NOW)
    assert [bool(Copies(tmp_path).load(each)) for each in subjects] == [False, False, False, True]


def test_slow_response_does_not_undo_a_later_one(tmp_path: Path) -> None:
    copies, sent_at = Copies(tmp_path), time.monotonic()
    copies.save(SHOP, document(b"new", 9), sent_at)
    copies.save(SHOP, document(b"old", 8), sent_at)
    assert body_of(copies) == b"new"
    copies.save(SHOP, document(b"restored from a backup", 2), math.inf)
    assert body_of(copies) == b"restored from a backup"
    copies.reject(SHOP.token, (), Position(revision=9))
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
def test_least_recently_read_copy_is_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(module, limit, value)
    copies = Copies(tmp_path)
    for name in "abac":
        save(copies, SHOP._replace(token=name), bytes(300))
    assert [name for name in "abc" if copies.load(SHOP._replace(token=name))] == ["a", "c"]
    assert len(list(tmp_path.iterdir())) == 2


@pytest.mark.parametrize(("limit", "value"), [("COPIES_MAX", 3), ("BYTES_MAX", 3700)])
def test_token_with_the_most_copies_loses_one(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    limit: str,
    value: int,
) -> None:
    monkeypatch.setattr(module, limit, value)
    copies = Copies(tmp_path)
    greedy = [Subject("greedy", [f"{number}/"], "json") for number in range(5)]
    for subject in (SHOP, *greedy):
        save(copies, subject, bytes(300))
    assert [each for each in (SHOP, *greedy) if copies.load(each)] == [SHOP, *greedy[3:]]
    assert caplog.text.count("whose token has the most") == 3


@pytest.mark.parametrize(
    ("position", "is_revocation"),
    [
        (None, False),
        (Position(7, 1, 3), False),
        (Position(7, 9, 2), False),
        (Position(8, 9, 9), False),
        (Position(8, RESTORE_BUMP, 2), False),
        (Position(8, RESTORE_BUMP, 3), False),
        (NOW, True),
        (Position(7, 9, 4), True),
        (Position(8, RESTORE_BUMP, 4), True),
    ],
)
def test_only_a_cluster_that_knew_the_token_can_revoke_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, position: Position | None, is_revocation: bool
) -> None:
    save(Copies(tmp_path))
    Copies(tmp_path).reject(SHOP.token, (), position)
    assert (Copies(tmp_path).load(SHOP) is None) == is_revocation
    assert ("deleting the copy of config/shop/ as json" in caplog.text) == is_revocation
    assert SHOP.token not in caplog.text


@pytest.mark.parametrize("loss", ["layer", "token"])
def test_copy_outlasts_a_loss_by_a_week_from_when_it_was_seen(tmp_path: Path, loss: str) -> None:
    clock = Clock()

    def survives() -> bool:
        copies = Copies(tmp_path, clock)
        if loss == "layer":
            copies.save(SHOP, Document([("X-Kvstore-Empty-Prefix", "config/shop/")], b"{}"), 0, NOW)
        else:
            copies.reject(SHOP.token, (), Position(7, 1, 1))
        return body_of(copies) == b"hunter2"

    save(Copies(tmp_path, clock))
    assert survives()
    Copies(tmp_path, clock).confirm(SHOP, document().header("ETag"), NOW)
    clock.now += 2 * module.DISPUTE_SECONDS
    assert survives()
    clock.now += module.DISPUTE_SECONDS - 1
    assert survives()
    assert Copies(tmp_path, clock).ages() == {SHOP.file_name(): 3 * module.DISPUTE_SECONDS - 1}
    clock.now += 1
    assert not survives()


def test_layer_that_was_always_empty_does_not_hold_back_a_copy(tmp_path: Path) -> None:
    copies = Copies(tmp_path)
    for body in (b"old", b"new"):
        copies.save(SHOP, Document([("X-Kvstore-Empty-Prefix", "hosts/a/")], body), math.inf)
    assert body_of(copies) == b"new"


def test_removed_override_does_not_hold_back_a_copy(tmp_path: Path) -> None:
    copies, layered = Copies(tmp_path), SHOP._replace(prefixes=["base/", "prod/"])
    for empty, body in (([], b"override"), (["prod/"], b"base"), (["base/", "prod/"], b"{}")):
        headers = [("X-Kvstore-Empty-Prefix", prefix) for prefix in empty]
        copies.save(layered, Document(headers, body), math.inf)
    assert body_of(copies, layered) == b"base"


def test_emptied_view_does_not_replace_a_copy(tmp_path: Path) -> None:
    copies = Copies(tmp_path)
    full, empty = (
        msgspec.json.encode({"digest": str(items), "layers": [{"prefix": "a", "items": items}]})
        for items in (["item"], [])
    )
    for body in (full, empty):
        copies.save(SHOP, Document([], body), math.inf)
    assert body_of(copies) == full


def test_copy_from_0_6_is_refreshed_once_read_and_obeys_rejections(tmp_path: Path) -> None:
    (tmp_path / GOLDEN_NAME).write_bytes(GOLDEN)
    copies = Copies(tmp_path)
    copies.reject(SHOP.token, (), Position(7, 1, 3))
    copies.reject(SHOP.token, ["other/"], NOW)
    assert (copies.sources(SHOP.token), body_of(copies)) == ([], b"hunter2")
    assert copies.sources(SHOP.token) == [Source(SHOP, document().header("ETag"))]
    for prefixes in ([], SHOP.prefixes, [*SHOP.prefixes, *SHOP.prefixes]):
        (tmp_path / GOLDEN_NAME).write_bytes(GOLDEN)
        copies = Copies(tmp_path)
        copies.reject(SHOP.token, prefixes, NOW)
        assert body_of(copies) is None


def test_copy_has_the_documented_layout(tmp_path: Path) -> None:
    save(Copies(tmp_path))
    content = (tmp_path / GOLDEN_NAME).read_bytes().removeprefix(b"KVCOPY1\n")
    key = hmac.digest(SHOP.token.encode(), b"kvstore copy key", "sha256")
    plain = Keyring(key).decrypt(content, GOLDEN_NAME.encode(), GOLDEN_NAME)
    assert msgspec.msgpack.decode(plain, type=Document) == document()
    assert msgspec.msgpack.decode(plain)[2] == [
        [7, 5, 3],
        ["config/shop/"],
        "json",
        False,
        0,
        False,
        [],
        [],
    ]


def test_copies_follow_the_default_token_across_a_restart(tmp_path: Path) -> None:
    rotated, other = SHOP._replace(token="kvs_rotated"), SHOP._replace(token="kvs_other")
    copies = Copies(tmp_path)
    copies.set_default_token(SHOP.token)
    save(copies)
    save(copies, other, b"other")
    copies = Copies(tmp_path)
    copies.set_default_token(rotated.token)
    assert [body_of(copies, each) for each in (SHOP, rotated, other)] == [
        None,
        b"hunter2",
        b"other",
    ]
    assert not any(b"kvs_" in path.read_bytes() for path in tmp_path.iterdir())
    copies.set_default_token(None)
    assert len(list(tmp_path.iterdir())) == 2


@pytest.mark.parametrize(
    ("authorization", "token"),
    [
        ("", "anonymous"),
        ("Bearer ", "anonymous"),
        ("bearer abc", "abc"),
        ("abc.12", "abc.12"),
        ("Basic " + b64encode(f"shop:{SERVICE_TOKEN}".encode()).decode(), SERVICE_TOKEN),
        ("Basic " + b64encode(b":").decode(), "anonymous"),
        ("Basic " + b64encode(b":a>>>???").decode(), "a>>>???"),
        ("Basic " + urlsafe_b64encode(b":a>>>???").decode(), "a>>>???"),
    ],
)
def test_every_spelling_of_a_token_is_one_credential(authorization: str, token: str) -> None:
    assert credential_of({"Authorization": authorization}) == Credential(f"Bearer {token}", token)


def test_default_token_is_only_for_callers_without_a_credential() -> None:
    def token_of(headers: dict[str, str], parameter: str = "") -> str | None:
        return credential_of(headers, parameter, lambda: "default").token

    assert token_of({}) == "default"
    assert token_of({}, "own") == "own"
    for name in ("X-Consul-Token", "Grpc-Metadata-Token", "Grpc-Metadata-Authorization"):
        assert token_of({name: "own"}) == "own"
    assert token_of({"Authorization": "Basic " + b64encode(b"ann:secret").decode()}) is None


@pytest.mark.parametrize("encoded", [b64encode(b"ann:secret").decode(), "not base64", "/w=="])
def test_password_is_forwarded_but_is_no_token(encoded: str) -> None:
    header = f"Basic {encoded}"
    assert credential_of({"Authorization": header}) == Credential(header, None)
