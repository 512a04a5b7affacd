"""The list of what an upgrade would break, for ``kvstore upgrade status``."""

from collections.abc import Collection, Sequence
from itertools import groupby

import click

from kvstore.client import Client
from kvstore.health.formatting import listed
from kvstore.health.models import MemberHealth
from kvstore.tools.upgrade.findings import Affected, Finding, Step, Unchecked
from kvstore.util.quoting import counted
lazy from kvstore.tools.upgrade.cluster import Cluster
lazy from kvstore.tools.upgrade.review import default_steps, is_known_kind, review


def check_accepted(_context: object, _option: object, values: Sequence[str]) -> Sequence[str]:
    """Warn about an ``--accept`` of an unknown kind, which accepts nothing."""
    # An inventory or a Helm release may still list the kinds of an earlier upgrade.
    for kind in dict.fromkeys(value.partition(":")[0] for value in values):
        if not is_known_kind(kind):
            click.echo(f"warning: --accept has no effect on the unknown kind {kind!r}", err=True)
    return values


def read_findings(
    client: Client, members: Sequence[MemberHealth], steps: Collection[Step]
) -> list[Finding]:
    """Run the checks of some steps, or else of the default ones."""
    return review(Cluster(client, members), steps or default_steps(members))


def unaccepted(findings: Sequence[Finding], accepted: Collection[str]) -> list[Finding]:
    """Return the findings that stop a step, and are accepted neither by ID nor by kind."""
    return [each for each in findings if _is_blocking(each) and not _is_accepted(each, accepted)]


def _is_blocking(finding: Finding) -> bool:
    return isinstance(finding.result, Unchecked) or finding.result.is_blocking


def _is_accepted(finding: Finding, accepted: Collection[str]) -> bool:
    return finding.id in accepted or finding.kind in accepted


def findings_json(findings: Sequence[Finding]) -> dict[str, object]:
    """Return the fields ``affected`` and ``unchecked``."""
    affected, unchecked = [], []
    for each in findings:
        row = {"id": each.id, "step": each.step}
        match each.result:
            case Affected(_, problem, advice, command):
                fix = f"{advice}: {command}" if command else advice
                affected.append(row | {"problem": problem, "fix": fix})
            case Unchecked(_, reason):
                unchecked.append(row | {"reason": reason})
    return {"affected": affected, "unchecked": unchecked}


def write_findings(findings: Sequence[Finding], accepted: Collection[str] = ()) -> None:
    """Print the findings under their steps."""
    for step, group in groupby(findings, key=lambda each: each.step):
        print(f"Before you {_action([step])}:")
        for each in group:
            note = " (accepted)" if _is_accepted(each, accepted) else ""
            print(f"- {each.id}{note if _is_blocking(each) else ' (optional)'}")
            match each.result:
                case Affected(_, problem, advice, ""):
                    print(f"  {problem}\n  {advice}.")
                case Affected(_, problem, advice, command):
                    print(f"  {problem}\n  {advice}:\n  $ {command}")
                case Unchecked(_, reason):
                    print(f"  Unchecked: {reason}")
        print()


def write_verdict(steps: Sequence[Step], blocking: Sequence[Finding]) -> None:
    """Say whether some steps may begin."""
    if blocking:
        print(
            f"Do not {_action(steps)} yet: fix or accept {counted(len(blocking), 'item')} "
            "(--accept takes an ID, or the kind before its colon)"
        )
    else:
        print(f"No item is left to fix or accept before you {_action(steps)}")


def _action(steps: Sequence[Step]) -> str:
    programs = [str(step) for step in dict.fromkeys(steps) if step != Step.ROLLBACK]
    actions = [f"upgrade the {listed(programs)}"] if programs else []
    return " or ".join(actions + ["roll back"] * (Step.ROLLBACK in steps))
