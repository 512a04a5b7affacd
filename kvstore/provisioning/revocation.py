"""The revocation lists in a cluster's directory, and the members' settings that use them.

OpenSSL rejects every certificate of a CA that has no list. The file therefore has one list for each
trusted CA, and a port uses it only if none is missing.
"""

import os
import sys
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from kvstore.errors import ConfigError
from kvstore.provisioning import files, member_folders
from kvstore.provisioning.ledger import Ledger
from kvstore.shared.http.tls.expiry import revocation_lists_in
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.tools.authority import CA_FILE, CRL_FILE, Authority, certificates_in


def publish(
    ledger: Ledger, folders: Sequence[Path] | None = None, *, new: Collection[Path] = ()
) -> list[Path]:
    """Save the record, and bring the lists and the members' folders up to date with it.

    Args:
        ledger: The record.
        folders: The members' folders; by default, all in the directory.
        new: Those that no member runs from yet.

    Returns:
        The lists that changed in the other folders.
    """
    directory = ledger.directory
    trusted = _names_in(directory / CA_FILE)
    ledger.scan()
    ledger.keep_issuers(trusted)
    ledger.save()
    lists = _current_lists(ledger, trusted)
    data = b"".join(each.public_bytes(Encoding.PEM) for each in lists.values())
    _write(directory / CRL_FILE, data)
    changed = []
    for folder in files.member_folders(directory) if folders is None else folders:
        if _write(folder / CRL_FILE, data) and folder not in new:
            changed.append(folder / CRL_FILE)
        try:
            added = _enable(folder, lists)
        except ConfigError as error:
            _warn(f"{folder} may accept revoked certificates: {error}")
            continue
        if added and folder not in new:
            print(
                f"Added {' and '.join(added)} to {folder / files.MEMBER_FILE}. Copy it with "
                f"{CRL_FILE}, and restart the members one at a time."
            )
    return changed


def warn_until_copied(ledger: Ledger, holder: str) -> None:
    """Say what is left to do after a revocation."""
    _warn(
        f"the certificate of {holder} stays valid until you copy {ledger.directory / CRL_FILE} to "
        "every member's folder; 'kvstore doctor' names those that lack it"
    )
    if not ledger.is_complete:
        _warn(
            f"if version 0.6.0 or earlier renewed the certificates of {holder}, the earlier ones "
            "are not on record, and work until they expire; 'kvstore init rotate-ca' ends them"
        )


def _current_lists(
    ledger: Ledger, trusted: Sequence[str]
) -> dict[str, x509.CertificateRevocationList]:
    """Return the lists by CA. No revocation is dropped, even if the record has lost it."""
    path = ledger.directory / CRL_FILE
    try:
        existing = revocation_lists_in(path.read_bytes()) if path.exists() else []
    except ValueError as error:
        raise ConfigError(f"{path} is corrupt; delete it, and repeat the command") from error
    lists = {each.issuer.rfc4514_string(): each for each in existing}
    for authority in Authority.all_in(ledger.directory):
        old = lists.get(authority.name)
        listed = {each.serial_number: each.revocation_date_utc for each in old or ()}
        revoked = ledger.revoked_by(authority.name)
        # The operator may have appended the list from another copy of the directory.
        for crl in existing:
            if crl.issuer.rfc4514_string() == authority.name:
                revoked |= {each.serial_number: each.revocation_date_utc for each in crl}
        if old is None or revoked != listed:
            lists[authority.name] = authority.revocation_list(revoked)
    return {name: lists[name] for name in trusted if name in lists}


def _enable(folder: Path, lists: Mapping[str, object]) -> list[str]:
    """Add the missing settings to a member's configuration, and return their names.

    Raises:
        ConfigError: A port cannot use the lists.
    """
    config = member_folders.config_of(folder)
    if config is None:
        raise ConfigError(f"it has no {files.MEMBER_FILE}; set peer-crl-file to {CRL_FILE}")
    path = folder / files.MEMBER_FILE
    added, problems = [], []
    for port in (config.peer_tls, config.client_tls):
        if not port.trusted_ca_file:
            continue
        if problem := _obstacle(folder, port, lists):
            problems.append(problem)
        elif not port.crl_file:
            added.append(port.flag("crl-file").removeprefix("--"))
    if added:
        lines = "".join(f"\n{name}: {CRL_FILE}" for name in added)
        text = path.read_bytes().removesuffix(b"\n") + f"{lines}\n".encode()
        # Appending does not work in every style of YAML.
        member_folders.parse_config(path, text)
        files.replace(path, text)
    for problem in problems:
        _warn(f"{folder}: {problem}")
    return added


def _obstacle(folder: Path, port: TlsSettings, lists: Mapping[str, object]) -> str:
    """Return why a port cannot use the lists, or ""."""
    flag = port.flag("crl-file")
    own_ca, own_list = (os.path.abspath(folder / name) for name in (CA_FILE, CRL_FILE))
    if port.trusted_ca_file != own_ca or port.crl_file not in ("", own_list):
        return f"its {port.port} port has other TLS files, so make sure that {flag} has {CRL_FILE}"
    if missing := [name for name in _names_in(folder / CA_FILE) if name not in lists]:
        effect = "rejects all its certificates" if port.crl_file else "is not set"
        return (
            f"the CA {missing[0]} has no revocation list, so {flag} {effect}; append its list to "
            f"the cluster's {CRL_FILE}, and run 'kvstore init renew'"
        )
    return ""


def _names_in(ca_file: Path) -> list[str]:
    return [each.subject.rfc4514_string() for each in certificates_in(ca_file)]


def _write(path: Path, data: bytes) -> bool:
    """Replace a file if its contents differ, and return whether they did."""
    if path.exists() and path.read_bytes() == data:
        return False
    files.replace(path, data)
    return True


def _warn(message: str) -> None:
    print(f"warning: {message}", file=sys.stderr)
