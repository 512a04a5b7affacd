"""A rollout shows each instance's registration beside its name."""

import re
import sys

import pytest

from kvstore import types as t
from kvstore.cli.rollout.output import write_instances
from tests.kvstore.rollouts.machine.support import FAILING, GOOD, IDLE, Script


class DefaultNames(Script):
    """A rollout whose instance ``host-a`` is registered as ``shop/a``."""

    def _status(self) -> t.RolloutStatusResponse:
        status = super()._status()
        for each in status.instances:
            each.name = f"host-{each.id}"
        return status


@pytest.mark.parametrize(
    ("traffic", "departure"),
    [(FAILING, None), (IDLE, None), (GOOD, t.DEPARTURE_REMOVED), (GOOD, t.DEPARTURE_DRAINED)],
)
def test_every_message_has_the_registration(traffic: t.Traffic, departure: str | None) -> None:
    script = DefaultNames(canaries=[], step=0, departure_on_load=departure)
    script.run(
        600, GOOD if traffic is FAILING else traffic, **{script.rollout.canaries[0].id: traffic}
    )
    assert "host-" in script.warning + script.ending
    for line in (*script.lines, script.warning, script.ending):
        assert not re.search(r"host-(\w)(?! \[shop/\1\])", line)


@pytest.mark.parametrize(
    ("is_terminal", "header", "row"),
    [
        (
            True,
            "INSTANCE  REGISTRATION  PREFIXES  STATUS",
            "host-1    shop/a:80     shop/     starting",
        ),
        (False, "INSTANCE  PREFIXES  STATUS", "host-1    shop/     starting"),
    ],
)
def test_only_a_terminal_gets_the_column(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    is_terminal: bool,
    header: str,
    row: str,
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    report = t.InstanceReport("1", "host-1", prefixes=[b"shop/"], reload=t.RELOAD_LIVE)
    report.registration = "services/shop/a:80"
    write_instances(t.RolloutStatusResponse(instances=[report]), {})
    assert capsys.readouterr().out.splitlines() == [header, row]
