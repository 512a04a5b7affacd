"""The ``kvstore upgrade`` commands."""

import sys
from collections.abc import Sequence

import click
import msgspec

from kvstore.cli.admin.maintenance import requiring_kvstore
from kvstore.cli.admin.upgrade_findings import (
    check_accepted,
    findings_json,
    read_findings,
    unaccepted,
    write_findings,
    write_verdict,
)
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import escape_text
from kvstore.cli.common.global_options import ClientGroup, client_command, current_options
from kvstore.cli.common.output import show_lines, write_line, write_table
from kvstore.client import Client
from kvstore.errors import ErrorKind
from kvstore.health.cluster_checks import OLDEST_VERSIONS, differing_builds, state_formats
from kvstore.health.models import MemberHealth
from kvstore.health.readiness import member_problem
from kvstore.tools.doctor.diagnose import survey
from kvstore.tools.upgrade.findings import Finding, Step
from kvstore.tools.upgrade.progress import (
    gateway_step,
    is_rolling_back,
    next_step,
    other_programs,
    read_old_gateways,
    release_obstacle,
    stop_obstacle,
)
from kvstore.version import KVSTORE_VERSION


@click.group(cls=ClientGroup)
def upgrade() -> None:
    """Follow and finish an upgrade of the members."""


@upgrade.command(forms=("simple", "json"))
@click.argument("name", metavar="[MEMBER]", required=False)
@click.option(
    "--before",
    "steps",
    type=click.Choice(Step, case_sensitive=False),
    multiple=True,
    help="List only what this step would break, and exit with 1 if anything is not accepted. "
    "Repeatable.",
)
@click.option(
    "--accept",
    "accepted",
    metavar="ID|KIND",
    multiple=True,
    callback=check_accepted,
    help="With --before, let this item or all items of this kind pass. Repeatable.",
)
@client_command
def status(client: Client, name: str | None, steps: Sequence[Step], accepted: Sequence[str]) -> int:
    """Show each member's version, what the upgrade would break, and its next step.

    Each affected item is listed with its fix, and whatever cannot be checked with the reason. Run
    it as root, which can read everything. It changes nothing.

    With a member's name or ID, exit with 0 if the quorum survives stopping that member now, and
    otherwise with 1. Also exit with 1 while a running member is too old to run beside this release.
    """
    if steps and name is not None:
        raise click.UsageError("pass only one of MEMBER and --before")
    if accepted and not steps:
        raise click.UsageError("--accept requires --before, such as --before members")
    members = _members(client)
    if name is not None:
        return _check_stop(members, name)
    findings = read_findings(client, members, steps)
    blocking = unaccepted(findings, accepted) if steps else []
    is_upgraded = all(each.leader and each.version == KVSTORE_VERSION for each in members)
    old_gateways = read_old_gateways(client) if is_upgraded else []
    if current_options().write_out == "json":
        write_line(
            msgspec.json.encode(_progress_json(members, old_gateways) | findings_json(findings))
        )
    elif steps:
        write_findings(findings, accepted)
        write_verdict(steps, blocking)
    else:
        _write_progress(members, findings, old_gateways)
    return 1 if blocking else 0


def _check_stop(members: Sequence[MemberHealth], name: str) -> int:
    chosen = _named(members, name)
    obstacle = _obstacle(members, chosen)
    if current_options().write_out == "json":
        write_line(msgspec.json.encode(_progress_json(members)))
    elif obstacle:
        print(escape_text(f"Do not stop {name}: {obstacle}"))
    else:
        print(escape_text(f"The quorum survives stopping {name} now"))
    for error in chosen.startup_errors:
        click.echo(escape_text(f"warning: {name} would not restart: {error}"), err=True)
    return 1 if obstacle else 0


def _obstacle(members: Sequence[MemberHealth], stopped: MemberHealth) -> str:
    return release_obstacle(members, KVSTORE_VERSION) or stop_obstacle(members, stopped)


def _members(client: Client) -> list[MemberHealth]:
    members = survey(client, cluster=False).members_of_one_cluster()
    return sorted(members, key=lambda member: member.display_name)


def _named(members: Sequence[MemberHealth], name: str) -> MemberHealth:
    matches = [member for member in members if name in (member.display_name, member.id)]
    if len(matches) != 1:
        known = ", ".join(f"{member.display_name} ({member.id})" for member in members)
        raise click.ClickException(escape_text(f"{name!r} does not identify one of {known}"))
    return matches[0]


def _write_progress(
    members: Sequence[MemberHealth], findings: Sequence[Finding], old_gateways: Sequence[str]
) -> None:
    rows = [
        (each.display_name, each.role, each.version or "unknown", member_problem(each) or "ready")
        for each in members
    ]
    write_table(("member", "role", "version", "status"), rows)
    for build in differing_builds(members):
        print(f"Build of {escape_text(build)}")
    current, newest = state_formats(members)
    print(f"State format: {current or 'unknown'}")
    if oldest := OLDEST_VERSIONS.get(current):
        print(f"Versions that can run together: {oldest} and later")
    is_unfinished = current < newest or any(
        each.version not in ("", KVSTORE_VERSION) for each in members
    )
    if is_unfinished and not is_rolling_back(members):
        print(_also_upgrade(current, newest))
    if findings:
        print()
        write_findings(findings)
    print(f"Next: {escape_text(next_step(members, KVSTORE_VERSION, old_gateways))}")


def _also_upgrade(current_format: int, newest_format: int) -> str:
    programs = other_programs(current_format, newest_format)
    return "\n- ".join(["Besides the members, upgrade:", *programs])


def _progress_json(
    members: Sequence[MemberHealth], old_gateways: Sequence[str] = ()
) -> dict[str, object]:
    current, newest = state_formats(members)
    rows = [
        {
            "id": member.id,
            "name": member.name,
            "role": member.role,
            "version": member.version,
            "build": member.build,
            "problem": member_problem(member),
            "can_stop": not _obstacle(members, member),
        }
        for member in members
    ]
    return {
        "members": rows,
        "state_format": current,
        "newest_format": newest,
        "next": next_step(members, KVSTORE_VERSION, old_gateways),
        "also_upgrade": other_programs(current, newest),
    }


@upgrade.command()
@click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt.")
@dry_run_option
@client_command
def finalize(client: Client, *, yes: bool, dry_run: bool) -> None:
    """Raise the cluster's state format, which makes an upgrade permanent.

    Until then, the previous version can be started again, and changes that need the new format are
    off. Every member and read replica must be running the new version.
    """
    with requiring_kvstore():
        response = client.upgrade()
    if response.obstacles:
        raise ErrorKind.UPGRADE_REQUIRED.detailed(", ".join(response.obstacles))
    before, after = response.state_format, response.newest_format
    if after <= before:
        show_lines(response, f"The cluster already uses the newest state format, {before}")
        return
    click.echo(_also_upgrade(before, after), err=True)
    if old_gateways := read_old_gateways(client):
        click.echo(f"warning: first {escape_text(gateway_step(old_gateways))}", err=True)
    if not dry_run:
        click.echo(
            f"warning: this raises the state format from {before} to {after}, which ends the "
            "option to roll back the upgrade",
            err=True,
        )
        if not yes and sys.stderr.isatty() and sys.stdin.isatty():
            click.confirm("Continue?", abort=True, err=True)
        response = client.upgrade(finalize=True)
    raised, start = ("Would raise", "could") if dry_run else ("Raised", "can")
    show_lines(
        response,
        f"{raised} the state format from {before} to {after}",
        f"Versions without format {after} {start} no longer start, or restore later backups",
    )
