"""``kvstore init renew`` and ``rotate-ca``, which replace certificates in the generated folders.

Each step of a rotation writes the CA's own files last, so an interrupted step can be repeated.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from cryptography import x509

from kvstore.errors import ConfigError
from kvstore.health.formatting import listed
from kvstore.health.models import MemberHealth
from kvstore.provisioning import files, revocation
from kvstore.provisioning.ledger import Ledger
from kvstore.tools.authority import (
    CA_FILE,
    CA_KEY_FILE,
    CRL_FILE,
    NEXT_CA_FILE,
    PEER_NAME,
    PREVIOUS_KEY_FILE,
    SERVER_NAME,
    Authority,
)

STEPS: Final = ("trust", "issue", "finish")


def additional_names(directory: Path, authority: Authority) -> list[str]:
    """Return the names that ``--tls-san`` added to the members' server certificates."""
    names: list[str] = []
    for folder in files.member_folders(directory):
        # A folder that a rotation skipped belongs to a removed member.
        if authority.has_issued(folder / files.PEER_FILE):
            own = (*authority.hosts_of(folder / files.PEER_FILE), *files.LOOPBACK_NAMES)
            hosts = authority.hosts_of(folder / files.SERVER_FILE)
            names += [name for name in hosts if name not in own]
    return names


def reissue(
    authority: Authority, ledger: Ledger, folders: Iterable[Path], names: Sequence[str] = ()
) -> list[Path]:
    """Replace the certificates in member and client folders, and return their paths."""
    issued = {}
    for folder in folders:
        if not folder.exists():
            raise ConfigError(f"{folder} does not exist; pass the folder of a member or a client")
        if ledger.is_revoked(folder):
            raise ConfigError(f"the certificate in {folder} is revoked; delete the folder")
        ledger.record_folder(folder)
        days = ledger.days(ledger.holder_of(folder))
        if (path := folder / files.CLIENT_FILE).exists():
            issued[path] = authority.issue(authority.name_of(path), (), days)
        elif not (folder / files.CLIENT_CONFIG_FILE).exists():
            server, peer = folder / files.SERVER_FILE, folder / files.PEER_FILE
            hosts = [*authority.hosts_of(server), *names]
            issued[server] = authority.issue(SERVER_NAME, hosts, days)
            issued[peer] = authority.issue(PEER_NAME, authority.hosts_of(peer), days)
    for path, data in issued.items():
        ledger.record(ledger.holder_of(path.parent), x509.load_pem_x509_certificate(data))
    # No certificate may exist that could not be revoked.
    ledger.save()
    for path, data in issued.items():
        files.replace(path, data)
    return list(issued)


class Rotation:
    """The replacement of a cluster's CA.

    Args:
        members: The running members' reports, or None to skip the checks that use them.
    """

    def __init__(self, directory: Path, members: Sequence[MemberHealth] | None) -> None:
        self._directory = directory
        self._members = members
        self._authority = Authority.load(directory, allow_expired=True)
        self._ledger = Ledger.load(directory)
        self._next_file = directory / NEXT_CA_FILE
        names = {member.name for member in members or ()}
        folders = files.member_folders(directory)
        # A member that has not started yet has no name.
        is_known = members is not None and "" not in names
        self.skipped = [each for each in folders if is_known and each.name not in names]
        """The folders of removed members, which must not get new certificates."""
        self._member_folders = [each for each in folders if each not in self.skipped]
        self._folders = [*self._member_folders, *files.client_folders(directory)]

    def trust(self) -> list[Path]:
        """Create the new CA, and add it to every CA file."""
        if not self._next_file.exists():
            if self._authority.has_predecessor:
                raise ConfigError("the last rotation is incomplete; run its step 'finish' first")
            new = Authority.create()
            with files.creating({self._next_file: new.certificate_pem + new.key_pem}):
                pass
        return self._write_bundle(self._next().certificate_pem)

    def issue(self, days: int | None) -> list[Path]:
        """Replace every certificate with one from the new CA, which then also signs later ones."""
        is_started = self._next_file.exists()
        if not is_started and not self._authority.has_predecessor:
            raise ConfigError("there is no new CA; run the step 'trust' first")
        new = self._next() if is_started else self._authority
        if new.certificate_pem != self._authority.certificate_pem:
            raise ConfigError("the step 'trust' was interrupted; run it again")
        self._check(new, is_ca_file=True, problem=f"the old {CA_FILE}; copy the new one there")
        self._check_revocation_lists(new)
        self._ledger.remember_days(days)
        paths = reissue(new, self._ledger, self._folders)
        if new.name != self._authority.name:
            files.replace(self._directory / PREVIOUS_KEY_FILE, self._authority.key_pem)
        files.replace(self._directory / CA_KEY_FILE, new.key_pem)
        self._next_file.unlink(missing_ok=True)
        return paths + revocation.publish(self._ledger, self._member_folders)

    def finish(self) -> list[Path]:
        """Remove the old CA from every CA file."""
        if self._next_file.exists():
            raise ConfigError("the certificates are from the old CA; run the step 'issue' first")
        problem = "a certificate from the old CA; copy the new ones there"
        self._check(self._authority, is_ca_file=False, problem=problem)
        paths = self._write_bundle(self._authority.without_predecessors())
        (self._directory / PREVIOUS_KEY_FILE).unlink(missing_ok=True)
        return paths

    def _next(self) -> Authority:
        return self._authority.succeeded_by(self._next_file)

    def _write_bundle(self, bundle: bytes) -> list[Path]:
        paths = [folder / CA_FILE for folder in (*self._folders, self._directory)]
        for path in paths:
            files.replace(path, bundle)
        return paths + revocation.publish(self._ledger, self._member_folders)

    def _check_revocation_lists(self, new: Authority) -> None:
        """Reject new certificates while a member would, because it lacks their CA's list."""
        behind = [
            member.display_name
            for member in self._members or ()
            if any(
                each.revocation_lists
                and new.name in each.authorities
                and all(it.issuer != new.name for it in each.revocation_lists)
                for each in member.certificates
            )
        ]
        if behind:
            raise ConfigError(
                f"the {CRL_FILE} of {listed(behind)} has no list from the new CA; copy the new one "
                "there. Nothing was changed"
            )

    def _check(self, new: Authority, *, is_ca_file: bool, problem: str) -> None:
        """Reject a step that would cut off a member that has not completed the previous one."""
        unknown, behind = [], []
        for member in self._members or ():
            certificates = [
                each
                for each in member.certificates
                if each.flag.endswith("trusted-ca-file") == is_ca_file
            ]
            if not any(each.authorities for each in certificates):
                unknown.append(member.display_name)
            elif not all(new.name in each.authorities for each in certificates):
                behind.append(member.display_name)
        if behind:
            verb = "has" if len(behind) == 1 else "have"
            raise ConfigError(f"{listed(behind)} still {verb} {problem}. Nothing was changed")
        if unknown:
            raise ConfigError(
                f"cannot check the certificates of {listed(unknown)}; start or upgrade it, or pass "
                "--force. Nothing was changed"
            )
