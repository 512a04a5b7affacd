"""The author of a deletion learns which of its files stay, and where."""

import kvstore.types as t
from kvstore.tools.rollout.kept_files import describe_kept_files
from kvstore.types.reports import KEPT_FILES_MAX


def instance(name: str, *files: str) -> t.InstanceReport:
    return t.InstanceReport(name=name, prefixes=[b"base/", b"p/"], kept_files=list(files))


def test_warning_names_only_the_files_of_this_deletion() -> None:
    instances = [instance("one", "a", "old"), instance("two", "a"), instance("three", "old")]
    (warning,) = describe_kept_files(instances, {b"p/a", b"p/b", b"other/old"})
    assert "did not remove a on one, two;" in warning


def test_warning_says_when_a_report_is_full() -> None:
    names = [str(number) for number in range(KEPT_FILES_MAX)]
    (warning,) = describe_kept_files(
        [instance("one", *names)], {f"p/{it}".encode() for it in names}
    )
    assert "possibly more" in warning
