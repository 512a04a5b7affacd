"""Keeps the connection settings of a long-running command up to date.

A command such as ``kvstore run`` can outlive its token, its certificates and the members that it
started with. A ``ClusterTracker`` reloads those files and discovers replacement members.
"""

import contextlib
import logging
from functools import partial

from kvstore.cli.common.global_options import current_options, current_sources
from kvstore.cli.common.sessions import SessionClient
from kvstore.cli.common.startup_files import watch_files
from kvstore.client import Client
from kvstore.client import config as client_config
from kvstore.client.lowlevel import ClusterTracker, ConnectionSettings, SettingsFiles
from kvstore.errors import KvError
from kvstore.shared.runtime.file_checks import FileCheck
from kvstore.shared.runtime.pinned_modules import pin_client_modules

log = logging.getLogger("kvstore.client")


def follow_cluster(client: Client, *checks: FileCheck) -> None:
    """Keep a client's credentials and endpoints up to date until the command ends.

    ``checks`` run on the same schedule, to reload any other files that the command uses. The
    command's own code must not change, so its modules are pinned.
    """
    pin_client_modules()
    if isinstance(client, SessionClient):
        # A session must not follow the cluster to other endpoints or CAs.
        watch_files(*checks)
        return
    tracker = create_tracker(client)
    client.transport.follow(tracker)
    watch_files(partial(_refresh_idle_client, client, tracker), *checks)


def create_tracker(client: Client, *, is_anonymous: bool = False) -> ClusterTracker:
    """Return a tracker that starts with the settings of the running command's client.

    With ``is_anonymous``, reloaded settings omit the command's own identity.
    """
    options, transport = current_options(), client.transport
    flags, variables, file = current_sources()
    was_prompted = options.user and ":" not in options.user and options.password is None
    if transport.login and was_prompted:
        # A reload cannot prompt again, so treat the typed password as a flag.
        flags = flags | {"password": transport.login.password}

    def merge(reloaded_file: dict[str, str]) -> dict[str, str]:
        """Combine the configuration file with the command's original flags and environment."""
        values = client_config.merge(flags, variables, reloaded_file, log.debug)
        for name in client_config.IDENTITIES:
            # An empty flag, such as --user="", turns off an identity from another source.
            if is_anonymous or flags.get(name) == "":
                values.pop(name, None)
        return client_config.split_user(values)

    initial = ConnectionSettings(
        urls=tuple(each.url for each in transport.endpoints),
        tls=transport.tls,
        context=next((each.context for each in transport.endpoints if each.context), None),
        login=transport.login,
        is_random=options.endpoint_order == "random",
    )
    files = SettingsFiles(merge, options.config_path or "", file=file, initial=initial)
    return ClusterTracker(files)


def _refresh_idle_client(client: Client, tracker: ClusterTracker) -> None:
    """Reload the files and check the members, which a client otherwise does only on requests."""
    client.transport.refresh()
    if tracker.needs_members:
        # Any successful request starts the member check. The command itself reports outages.
        with contextlib.suppress(KvError):
            client.member_list()
