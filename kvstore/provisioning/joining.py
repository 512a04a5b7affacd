"""``kvstore init member``: keeps a cluster's directory in step with a membership change."""

from collections.abc import Sequence
from pathlib import Path

from kvstore.client import Client, UnreachableError
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.member.config.urls import have_common_url
from kvstore.provisioning import browser_ca, client_folders, files, member_folders, revocation
from kvstore.provisioning.addresses import MemberAddress, check_name
from kvstore.provisioning.ledger import Ledger
from kvstore.tools.authority import Authority
from kvstore.tools.membership.new_machine import NewMachine, check_unclaimed, find_lost
from kvstore.tools.membership.replace import current_members
from kvstore.types import Member


class JoiningMember:
    """A member that is about to get a folder and join a running cluster."""

    def __init__(
        self,
        admin: Client,
        folder: Path,
        address: MemberAddress,
        authority: Authority,
        options: files.MemberOptions,
        *,
        is_replica: bool,
    ) -> None:
        self._admin = admin
        self._folder = folder
        self._address = address
        self._authority = authority
        self._options = options
        self._is_replica = is_replica

    def add(self) -> Member:
        """Write the folder, and add the member unless the cluster is already waiting for it."""
        folder = self._folder
        try:
            members, new = self._look_up()
        except UnreachableError as error:
            if not folder.exists():
                raise
            raise ConfigError(
                f"{folder} already exists, and its member may still be in the cluster: {error}"
            ) from error
        check_unclaimed(new, members)
        if folder.exists():
            member_folders.obsolete_config(folder, members)
            self._revoke([folder.name])
            _move_aside(folder)
        with files.creating(self._contents(members, new)):
            added = new.listed or self._add(new)
        self._publish()
        return added

    def take_place_of(self, old_name: str, endpoints: Sequence[str]) -> NewMachine:
        """Remove a lost member, and prepare the directory for its replacement.

        The replacement is added last, so its folder is complete if the cluster lists it.

        Args:
            old_name: The lost member's name, or its ID in hexadecimal.
            endpoints: The endpoints in the admin configuration.
        """
        check_name(old_name)
        directory = self._folder.parent
        folders = {folder.name: folder for folder in files.member_folders(directory)}
        members, new = self._look_up()
        old = find_lost(
            self._admin,
            members,
            old_name,
            new,
            has_folder=old_name in folders,
            is_resumed=member_folders.archive_of(directory / old_name).exists(),
        )
        members = [row for row in members if row is not old]
        if new.listed is old:
            new = new._replace(listed=None)
        obsolete = {folders.get(old.name if old else old_name), self._folder}
        contents = self._contents(members, new)
        if self._has_folder(members, new):
            obsolete.remove(self._folder)
            contents = {}
        moved = sorted(folder for folder in obsolete if folder and folder.exists())
        old_urls = set(old.clientURLs if old else ())
        for folder in moved:
            others = [row for row in members if row is not new.listed]
            old_urls.update(member_folders.obsolete_config(folder, others).advertise_client_urls)
        old_urls.difference_update(url for row in members for url in row.clientURLs)
        admin_file = directory / files.ADMIN_FILE
        admin_text = member_folders.with_endpoints(admin_file, _updated(endpoints, old_urls, new))

        member_folders.create_archive(directory / old_name)
        if old is not None:
            self._admin.member_remove(old.ID)
            print(f"Removed member {old.ID:x} ({old.name}).")
        elif new.listed is None:
            # The name may be that of a member that was replaced long ago.
            names = ", ".join(row.name or f"{row.ID:x}" for row in members)
            print(f"Member {old_name} is already removed, so {new.name} joins {names}.")
        # A folder that an earlier run wrote has the new member's certificates.
        kept = set() if contents else {new.name}
        self._revoke(sorted({old.name if old else old_name, new.name} - kept))
        if admin_text != admin_file.read_bytes():
            files.replace(admin_file, admin_text)
            print(f"Updated the endpoints in {admin_file}.")
        for folder in client_folders.replace_endpoint(directory, old_urls, new.client_url):
            print(f"Updated the endpoints in {folder}. Copy it to the client's machine.")
        for folder in moved:
            _move_aside(folder)
        with files.creating(contents):
            self._publish()
        return new

    def _revoke(self, names: Sequence[str]) -> None:
        """Revoke the certificates of the former members with these names."""
        ledger = Ledger.load(self._folder.parent)
        for name in names:
            if name in ledger.holders:
                ledger.revoke(name)
                revocation.warn_until_copied(ledger, name)
        ledger.save()

    def _publish(self) -> None:
        """Record the new certificates, and write the files that depend on them."""
        ledger = Ledger.load(self._folder.parent)
        if self._options.days != ledger.days():
            ledger.remember_days(self._options.days, [self._address.name])
        revocation.publish(ledger, new=[self._folder])
        browser_ca.publish(ledger.directory)

    def _look_up(self) -> tuple[list[Member], NewMachine]:
        address = self._address
        peer_url, client_url = address.url(address.peer_port), address.url(address.client_port)
        members = current_members(self._admin)
        listed = next((row for row in members if have_common_url([peer_url], row.peerURLs)), None)
        return members, NewMachine(address.name, peer_url, client_url, self._is_replica, listed)

    def _has_folder(self, members: Sequence[Member], new: NewMachine) -> bool:
        """Return whether an earlier run wrote the folder, which may be in use by now."""
        if new.listed is None:
            return False
        return bool(new.listed.name) or member_folders.is_for_joining(
            self._folder, new.peer_url, members
        )

    def _contents(self, members: Sequence[Member], new: NewMachine) -> dict[Path, bytes]:
        others = [
            f"{row.name or f'{row.ID:x}'}={url}"
            for row in members
            if row is not new.listed
            for url in row.peerURLs
        ]
        settings = {
            "initial-cluster": ",".join([*others, f"{new.name}={new.peer_url}"]),
            "initial-cluster-state": "existing",
        }
        keys = member_folders.former_keys(self._folder.parent, new.peer_url)
        return files.member_files(
            self._folder, self._address, self._authority, self._options, settings, keys
        )

    def _add(self, new: NewMachine) -> Member:
        try:
            added = self._admin.member_add(
                [new.peer_url], learner=not new.is_replica, replica=new.is_replica
            ).member
        except KvError as error:
            if error == ErrorKind.UNHEALTHY.error():
                error.hint = (
                    "a member is down ('kvstore doctor' names it); start it or, if its machine is "
                    "lost, repeat this command with --replace NAME"
                )
            raise
        assert added is not None, "the response names the new member"
        return added


def _updated(endpoints: Sequence[str], old_urls: set[str], new: NewMachine) -> list[str]:
    """Drop the old endpoints, and put the new one last because it is not running yet."""
    kept = client_folders.without(map(str.strip, endpoints), (*old_urls, new.client_url))
    return [*kept, new.client_url]


def _move_aside(folder: Path) -> None:
    print(f"Moved {folder} to {member_folders.move_aside(folder)}.")
