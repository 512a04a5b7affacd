"""Makes a long-running command's client follow its files and the cluster's members."""

from __future__ import annotations

import contextlib
import logging
from functools import partial

from kvstore.cli.common.global_options import current_options, current_sources
from kvstore.cli.common.startup_files import watch_files
from kvstore.client import Client
from kvstore.client import config as client_config
from kvstore.client.lowlevel import ClusterTracker, ConnectionSettings, SettingsFiles
from kvstore.errors import KvError
from kvstore.shared.runtime.file_checks import FileCheck

log = logging.getLogger("kvstore.client")


def follow_cluster(client: Client, *checks: FileCheck) -> None:
    """Follow until the command ends, also while it is idle. ``checks`` are for other files."""
    tracker = create_tracker(client)
    client.transport.follow(tracker)
    watch_files(partial(_keep_current, client, tracker), *checks)


def create_tracker(client: Client, *, is_anonymous: bool = False) -> ClusterTracker:
    """Return a tracker that starts with the settings of the running command's client."""
    options, transport = current_options(), client.transport
    flags, variables, file = current_sources()
    if transport.login and options.user and options.password is None and ":" not in options.user:
        # The password was typed at a prompt.
        flags = flags | {"password": transport.login.password}

    def merge(file: dict[str, str]) -> dict[str, str]:
        values = client_config.merge(flags, variables, file, log.debug)
        for name in client_config.IDENTITIES:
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


def _keep_current(client: Client, tracker: ClusterTracker) -> None:
    """Do what a client does along with its requests, in case this one sends none."""
    client.transport.refresh()
    if tracker.needs_members:
        # Any successful request starts the check. The command reports its own failures.
        with contextlib.suppress(KvError):
            client.member_list()
