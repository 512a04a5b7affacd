"""The warnings about a program's access to its files say only what its report shows."""

import pytest

from kvstore.types import FileAccess, UnreadablePath

ACCESS = FileAccess(user="bind", group="bind", folder="/etc/bind")


def test_warning_about_an_existing_secret_file_is_certain() -> None:
    warning = ACCESS.secret_warning(["keys"], new_keys=[])
    assert "will be unable to read /etc/bind/keys" in warning
    assert "unless" not in warning


def test_warning_about_a_new_secret_file_allows_that_it_is_prepared() -> None:
    warning = ACCESS.secret_warning(["keys"], new_keys=["keys"])
    assert "may be unable to read /etc/bind/keys" in warning
    assert "unless you already have, on its machine, run: touch /etc/bind/keys" in warning


@pytest.mark.parametrize(
    ("reported", "advised"),
    [(0o4777, 0o750), (0o666, 0o640), (-1, 0o750), (0o640, 0o640), (0o440, 0o440), (0o750, 0o750)],
)
def test_fix_grants_only_group_access(reported: int, advised: int) -> None:
    access = FileAccess("bind", "bind", "/etc", unreadable=[UnreadablePath("a", reported)])
    assert access.warning().endswith(f"chgrp bind /etc/a && chmod {advised:o} /etc/a")
    assert access.limited().unreadable == [UnreadablePath("a", advised)], "older clients print it"


def test_reported_path_cannot_be_an_option_of_chmod() -> None:
    access = FileAccess("bind", "bind", unreadable=[UnreadablePath("--reference=a", 0o640)])
    assert access.warning().endswith("chmod 640 /--reference=a")


def test_workers_are_warned_about_a_new_file_that_was_delivered_before_the_question() -> None:
    workers = FileAccess("www", "www", "/etc", unreadable=[UnreadablePath("a", 0o640)])
    assert "may be unable to read /etc/a" in workers.worker_warning(["a"], new_keys=["a"])


def test_workers_warning_names_the_group_that_a_prepared_file_needs() -> None:
    warning = FileAccess("nobody", "nogroup", "/etc").worker_warning(["a"], new_keys=["a"])
    assert "it needs group nogroup and mode 640; unless 'ls -l'" in warning


def test_another_secret_in_a_private_merged_file_changes_nothing_for_workers() -> None:
    workers = FileAccess("www", "www", "/etc", "a", unreadable=[UnreadablePath("a", 0o640)])
    assert workers.worker_warning(["a"], new_keys=["a"]) == ""
