"""``doctor`` and ``upgrade status`` show the members' builds when they differ."""

from pathlib import PurePath

import pytest

from kvstore.cli.admin import doctor, upgrade
from kvstore.member.node.maintenance.build import describe_build
from kvstore.tools.doctor.diagnose import Diagnosis
from kvstore.version import KVSTORE_VERSION
from tests.kvstore.health.support import a_member


@pytest.mark.parametrize(("second", "differs"), [("new", True), ("old", False), ("", False)])
def test_builds_are_shown_only_when_they_differ(
    capsys: pytest.CaptureFixture[str], second: str, differs: bool
) -> None:
    members = [
        a_member(number, version=KVSTORE_VERSION, build=build)
        for number, build in enumerate(("old", second, "old"), 1)
    ]
    upgrade._write_progress(members, [], [])
    output = capsys.readouterr().out
    assert ("Build of n2: new\nBuild of n1 and n3: old\n" in output) == differs
    assert ("Next: nothing" in output) != differs
    doctor._show(Diagnosis((), (), members, ()))
    output = capsys.readouterr().out
    assert ("build of n1 and n3: old\n" in output) == differs
    assert output.endswith("no problems found\n")


def test_only_a_release_folder_names_a_build() -> None:
    unnamed = describe_build(PurePath("/srv/one"))
    assert unnamed == describe_build(PurePath("/srv/other"))
    assert describe_build(PurePath("/opt/kvstore/releases/1.0-7")) == f"1.0-7 ({unnamed})"
