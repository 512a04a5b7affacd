"""The record of the certificates that ``kvstore init`` has issued, and of their lifetimes.

A renewal overwrites a certificate that stays valid, so a revocation cannot rely on the folders.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec
from cryptography import x509

from kvstore.errors import ConfigError
from kvstore.provisioning import files
from kvstore.provisioning.member_folders import REPLACED
from kvstore.shared.http.tls.expiry import revocation_lists_in
from kvstore.tools.authority import CA_DAYS, CA_FILE, CRL_FILE, certificates_in, lifetime_days

LEDGER_FILE: Final = "issued.json"
_FORMER_DEFAULT_DAYS: Final = 365
"""The lifetime of certificates up to version 0.6.0."""


class Entry(msgspec.Struct, omit_defaults=True):
    """One certificate.

    Attributes:
        holder: A member's name, or ``clients/NAME``.
        issuer: The CA's subject.
        serial: The serial number, in hexadecimal.
    """

    holder: str
    issuer: str
    serial: str
    revoked_at: datetime | None = None


class _Contents(msgspec.Struct):
    """The file's contents.

    Attributes:
        days: The cluster's lifetime of certificates.
        holder_days: The holders that were given a lifetime of their own.
        incomplete_for: The CAs that issued certificates before there was a record.
    """

    days: int = CA_DAYS
    holder_days: dict[str, int] = {}
    incomplete_for: list[str] = []
    certificates: list[Entry] = []


class Ledger:
    """The record in a cluster's directory. Changes are in memory until ``save``."""

    def __init__(self, directory: Path, contents: _Contents | None = None) -> None:
        self.directory = directory
        self._contents = contents or _Contents()
        self._entries = {each.serial: each for each in self._contents.certificates}

    @classmethod
    def load(cls, directory: Path) -> Ledger:
        """Read the record, or derive it from the folders, and add the certificates that it lacks.

        Raises:
            ConfigError: The record is corrupt.
        """
        path = directory / LEDGER_FILE
        try:
            contents = msgspec.json.decode(path.read_bytes(), type=_Contents)
        except FileNotFoundError:
            contents = _derive(directory)
        except msgspec.DecodeError as error:
            raise ConfigError(f"{path} is corrupt: {error}; restore it from a backup") from error
        ledger = cls(directory, contents)
        ledger.scan()
        return ledger

    def moved_to(self, directory: Path) -> Ledger:
        """Return the record for a cluster's new members. The old members are revoked in it."""
        moved = Ledger(directory, msgspec.json.decode(self.encode(), type=_Contents))
        for holder in self.holders:
            if not is_client(holder):
                moved.revoke(holder)
        return moved

    @property
    def holders(self) -> list[str]:
        """The holders of all recorded certificates."""
        return sorted({each.holder for each in self._entries.values()})

    @property
    def is_complete(self) -> bool:
        """Whether the record has every certificate that the trusted CAs have issued."""
        return not self._contents.incomplete_for

    def days(self, holder: str = "") -> int:
        """Return the lifetime of a holder's next certificate, or else the cluster's."""
        return self._contents.holder_days.get(holder, self._contents.days)

    def remember_days(self, days: int | None, holders: Iterable[str] | None = None) -> None:
        """Remember ``--days``, if it was given, for some holders or for the whole cluster."""
        if days is None:
            return
        if holders is None:
            self._contents.days, self._contents.holder_days = days, {}
        else:
            self._contents.holder_days |= dict.fromkeys(holders, days)

    def holder_of(self, folder: Path) -> str:
        """Return the holder of a folder's certificates. The folder may be a renamed copy."""
        for certificate in _certificates_of(folder):
            if entry := self._entries.get(f"{certificate.serial_number:x}"):
                return entry.holder
        name = folder.resolve().name
        return client_holder(name) if (folder / files.CLIENT_FILE).exists() else name

    def is_revoked(self, folder: Path) -> bool:
        """Return whether a folder has a revoked certificate."""
        entries = [self._entries.get(f"{it.serial_number:x}") for it in _certificates_of(folder)]
        return any(each and each.revoked_at for each in entries)

    def record(self, holder: str, certificate: x509.Certificate) -> Entry:
        """Add a certificate, unless it is already recorded."""
        entry = Entry(holder, certificate.issuer.rfc4514_string(), f"{certificate.serial_number:x}")
        return self._entries.setdefault(entry.serial, entry)

    def record_folder(self, folder: Path) -> None:
        """Add the certificates in a folder."""
        holder = self.holder_of(folder)
        for certificate in _certificates_of(folder):
            self.record(holder, certificate)

    def scan(self) -> None:
        """Add the certificates in the directory. Replaced and listed ones count as revoked."""
        for folder in (
            *files.member_folders(self.directory),
            *files.client_folders(self.directory),
        ):
            self.record_folder(folder)
        for folder in sorted(self.directory.glob(f"{REPLACED}/*/*/")):
            for certificate in _certificates_of(folder):
                entry = self.record(folder.parent.name, certificate)
                entry.revoked_at = entry.revoked_at or datetime.now(UTC)
        # A merged list has revocations from another directory. `publish` reports a corrupt one.
        with suppress(OSError, ValueError):
            for crl in revocation_lists_in((self.directory / CRL_FILE).read_bytes()):
                for listed in crl:
                    if known := self._entries.get(f"{listed.serial_number:x}"):
                        known.revoked_at = known.revoked_at or listed.revocation_date_utc

    def revoke(self, holder: str) -> int:
        """Revoke every certificate that a holder has had, and return how many were still valid."""
        valid = [it for it in self._entries.values() if it.holder == holder and not it.revoked_at]
        for entry in valid:
            entry.revoked_at = datetime.now(UTC)
        self._contents.holder_days.pop(holder, None)
        return len(valid)

    def revoked_by(self, issuer: str) -> dict[int, datetime]:
        """Return the time of each revocation of a CA's certificates, by serial number."""
        return {
            int(each.serial, 16): each.revoked_at
            for each in self._entries.values()
            if each.issuer == issuer and each.revoked_at
        }

    def keep_issuers(self, issuers: list[str]) -> None:
        """Forget the certificates of all other CAs, which members no longer trust."""
        self._entries = {key: it for key, it in self._entries.items() if it.issuer in issuers}
        self._contents.incomplete_for = [
            it for it in self._contents.incomplete_for if it in issuers
        ]

    def encode(self) -> bytes:
        """Return the contents of the file."""
        self._contents.certificates = list(self._entries.values())
        return msgspec.json.format(msgspec.json.encode(self._contents)) + b"\n"

    def save(self) -> None:
        """Write the file."""
        files.replace(self.directory / LEDGER_FILE, self.encode())


def client_holder(name: str) -> str:
    """Return a client's name in the record, which no member can have."""
    return f"{files.CLIENTS}/{name}"


def is_client(holder: str) -> bool:
    """Return whether a holder is a client."""
    return holder.startswith(client_holder(""))


def _certificates_of(folder: Path) -> Iterator[x509.Certificate]:
    for name in (files.PEER_FILE, files.SERVER_FILE, files.CLIENT_FILE):
        yield from certificates_in(folder / name)[:1]


def _derive(directory: Path) -> _Contents:
    """Return the record for a directory from version 0.6.0 or earlier, with its lifetimes."""
    authorities = certificates_in(directory / CA_FILE)
    ends = [each.not_valid_after_utc for each in authorities]

    def days_of(certificate: x509.Certificate) -> int:
        days = lifetime_days(certificate)
        if certificate.not_valid_after_utc not in ends:
            return days
        # The CA's expiry shortened it, so the requested lifetime is unknown.
        return CA_DAYS if days > _FORMER_DEFAULT_DAYS else _FORMER_DEFAULT_DAYS

    members = [
        days_of(each)
        for folder in files.member_folders(directory)
        for each in certificates_in(folder / files.PEER_FILE)[:1]
    ]
    clients = {
        client_holder(folder.name): days_of(each)
        for folder in files.client_folders(directory)
        for each in certificates_in(folder / files.CLIENT_FILE)[:1]
    }
    issuers = [each.subject.rfc4514_string() for each in authorities]
    return _Contents(max(members, default=_FORMER_DEFAULT_DAYS), clients, issuers)
