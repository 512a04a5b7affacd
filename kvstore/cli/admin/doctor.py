"""The ``kvstore doctor`` command."""

import shutil
import textwrap
from typing import Final

import click
import msgspec

from kvstore.cli.common.escaping import escape_text
from kvstore.cli.common.global_options import (
    ClientCommand,
    client_command,
    current_options,
    suggest_config,
)
from kvstore.cli.common.manual import locate_page
from kvstore.cli.common.output import counted, write_line
from kvstore.cli.common.param_types import cluster_option
from kvstore.client import Client
from kvstore.health.cluster_checks import (
    OLDEST_VERSIONS,
    differing_builds,
    rollback_range,
    state_formats,
)
from kvstore.health.encryption import encryption_summary
from kvstore.health.models import Problem
from kvstore.tools.doctor.diagnose import Diagnosis, diagnose
from kvstore.tools.doctor.service_checks import VERDICT_IDS
from kvstore.util.durations import format_duration
from kvstore.util.quoting import escape_line
from kvstore.version import BASELINE_FORMAT, KVSTORE_VERSION

WIDTH_MAX: Final = 100


@click.command(cls=ClientCommand, forms=("simple", "json"))
@cluster_option
@client_command
def doctor(client: Client, *, cluster: bool) -> int:
    """Diagnose problems in the cluster, and suggest fixes.

    One endpoint is enough, because members query each other. No leader is needed. Exits with 0 if
    the cluster is healthy and 1 if there is a problem. Advice and setup warnings (backups,
    compaction, differing settings) do not affect the exit code.

    The report also shows when the TLS certificates expire.
    """
    options = current_options()
    diagnosis = diagnose(
        client, cluster=cluster, cert_file=options.cert or "", ca_file=options.cacert or ""
    )
    if current_options().write_out == "json":
        report = {
            "well": diagnosis.is_healthy,
            "problems": diagnosis.problems,
            "warnings": diagnosis.warnings,
            "members": diagnosis.members,
            "endpoints": diagnosis.endpoints,
            "checked": diagnosis.checked,
            "skipped": diagnosis.skipped,
            "notes": diagnosis.notes,
        }
        write_line(msgspec.json.encode(report))
    else:
        _show(diagnosis)
        if not diagnosis.members:
            suggest_config(diagnosis.endpoints[0].error)
    return 0 if diagnosis.is_healthy else 1


def _show(diagnosis: Diagnosis) -> None:
    """Print the status first, and then each finding in one line with its advice below."""
    width = min(shutil.get_terminal_size((WIDTH_MAX, 24)).columns, WIDTH_MAX)
    problems = [each for each in diagnosis.problems if not each.is_symptom]
    warnings = diagnosis.warnings
    _show_status(diagnosis)
    print()
    for problem in (*problems, *warnings):
        _show_finding(problem, width)
    print("\n".join(textwrap.wrap(f"checked: {', '.join(diagnosis.checked)}", width)))
    for area in diagnosis.skipped:
        print(textwrap.fill(f"not checked: {escape_text(area)}", width))
    rest = f", apart from {counted(len(warnings), 'setup warning')}" if warnings else ""
    if not problems:
        print(f"no problems found{rest}")
    elif all(each.id in VERDICT_IDS for each in problems):
        print(f"no problems found in the cluster{rest}; some services need attention")
    elif pressing := sum(each.severity != "info" for each in problems):
        print(f"{counted(pressing, 'problem')} found{rest}")


def _show_finding(problem: Problem, width: int) -> None:
    # Flags, host names and URLs stay on one line, so that they can be copied.
    wrapper = textwrap.TextWrapper(
        max(width - 2, 20), break_long_words=False, break_on_hyphens=False
    )
    print(f"{problem.severity}: {escape_text(problem.title)}")
    for line in wrapper.wrap(escape_line(problem.advice)):
        print(f"  {line}")
    if problem.command:
        print(f"  $ {escape_line(problem.command)}")
    print(f"  {locate_page(problem.runbook)}\n")


def _show_status(diagnosis: Diagnosis) -> None:
    for member in diagnosis.members:
        state = member.role or "member"
        if not member.reachable:
            seconds = member.unreachable_seconds
            state = (
                "unreachable" if seconds is None else f"unreachable for {format_duration(seconds)}"
            )
        version = f", kvstore {member.version}" if member.version else ""
        print(f"{escape_text(member.display_name)}: {state}{version}")
    for endpoint in diagnosis.endpoints:
        print(f"{endpoint.url}: {escape_text(endpoint.error) or 'reachable'}")
    for build in differing_builds(diagnosis.members):
        print(f"build of {escape_text(build)}")
    current, newest = state_formats(diagnosis.members)
    if 0 < current < BASELINE_FORMAT:
        print(
            f"state format {current}: a member of {KVSTORE_VERSION} raises it to "
            f"{BASELINE_FORMAT} once no running member lacks that format; after that, "
            "versions before 0.8.0 cannot start"
        )
    elif 0 < current < newest:
        rollback = f"rollback is still possible, but {rollback_range(current)}"
        if any(member.encryption_key or member.old_key_files for member in diagnosis.members):
            rollback += "; turn off encryption at rest first"
        print(f"state format {current}: {rollback}")
    elif current:
        oldest = OLDEST_VERSIONS.get(current)
        requirement = f"; members need kvstore {oldest} or later" if oldest else ""
        print(f"state format {current}: up to date{requirement}")
    if encryption := encryption_summary(diagnosis.members):
        print(escape_text(encryption))
    for line in (*diagnosis.expiries, *diagnosis.notes):
        print(escape_text(line))
