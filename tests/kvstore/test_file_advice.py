"""Every reader of a credential names the file, the reason and the fix."""

import errno
import os
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore.agent.default_token import read_token
from kvstore.client.config import from_file
from kvstore.client.transport.tls import Tls
from kvstore.client.transport.token import Bearer
from kvstore.errors import KvstoreError
from kvstore.file_advice import why_unreadable
from kvstore.shared.http.tls.contexts import read_file

READERS: dict[str, Callable[[Path], object]] = {
    "client configuration": from_file,
    "token": lambda path: Bearer("", str(path)),
    "client CA": lambda path: Tls(ca_file=str(path)).context(),
    "default token": read_token,
    "server certificate": lambda path: read_file("--cert-file", str(path)),
}


def error_of(reader: str, path: Path) -> str:
    with pytest.raises((ValueError, KvstoreError)) as caught:
        READERS[reader](path)
    assert str(path) in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize("reader", READERS)
def test_missing_file(reader: str, tmp_path: Path) -> None:
    assert error_of(reader, tmp_path / "none").endswith(
        "No such file or directory; correct the path, or create or mount the file"
    )


@pytest.mark.parametrize("reader", READERS)
def test_folder(reader: str, tmp_path: Path) -> None:
    assert "Is a directory; name a file, or correct the source" in error_of(reader, tmp_path)


@pytest.mark.parametrize("reader", READERS)
def test_missing_permission(reader: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (path := tmp_path / "file").touch()
    with monkeypatch.context() as patch:
        # A mode would not stop root.
        patch.setattr(Path, "open", Mock(side_effect=OSError(errno.EACCES, "Permission denied")))
        message = error_of(reader, path)
    assert message.endswith(
        f"Permission denied; give user {os.geteuid()} read permission on the file and its folders"
    )


def test_error_without_a_usual_fix_gets_no_advice() -> None:
    assert why_unreadable(OSError(errno.EIO, "Input/output error")) == "Input/output error"
