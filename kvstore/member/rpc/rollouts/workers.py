"""The workers of one program, which report separately and are listed as one instance."""

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import id_of, instance_id

FORMAT_LENGTH_MAX: Final = 16
_revision: Final = attrgetter("revision")


def new_report(user: str, reporter: t.Reporter, key: bytes) -> t.InstanceReport:
    """Return a report that only identifies a process and its instance."""
    process = instance_id(key, reporter.session)
    report = t.InstanceReport(process, reporter.name, user, reporter.prefixes)
    report.format = reporter.format[:FORMAT_LENGTH_MAX]
    if reporter.main_session:
        report.name = reporter.main_name or reporter.name.rpartition("-")[0] or reporter.name
        report.id, report.workers = id_of(user, reporter), [process]
    return report


def merged(
    reports: Iterable[t.InstanceReport], exits: Iterable[t.InstanceReport]
) -> list[t.InstanceReport]:
    """Return one report for each instance, given those of live and of exited processes."""
    live, exited = _by_instance(reports), _by_instance(exits)
    instances = [
        _merge(each, exited.get(instance, [])) if len(each) > 1 or each[0].workers else each[0]
        for instance, each in live.items()
    ]
    # Without a main process that reports, a program has no report between two workers.
    for instance, each in exited.items():
        if instance not in live and all(report.workers for report in each):
            newest = max(each, key=_revision)
            instances.append(msgspec.structs.replace(newest, workers=[], recycling=True))
    return instances


def _by_instance(reports: Iterable[t.InstanceReport]) -> dict[str, list[t.InstanceReport]]:
    groups: dict[str, list[t.InstanceReport]] = {}
    for report in reports:
        groups.setdefault(report.id, []).append(report)
    return groups


def _merge(reports: list[t.InstanceReport], exits: list[t.InstanceReport]) -> t.InstanceReport:
    """Return the newest rejection, or else the report of the process that lags most."""
    # A worker that is starting has no values yet, so the others tell what the instance runs.
    newest_exit = sorted(exits, key=_revision)[-1:]
    started = [report for report in reports if report.revision] or newest_exit or reports
    rejections = [report for report in reports if report.error]
    decisive = max(rejections, key=_revision) if rejections else min(reports, key=_revision)
    owners = [report.owner for report in reports if report.owner is not None]
    return msgspec.structs.replace(
        decisive,
        name=min(report.name for report in reports),
        rollout=(decisive if rejections else min(started, key=_revision)).rollout,
        applied_revision=min(report.applied_revision for report in started),
        registration=max(report.registration for report in reports),
        owner=max(owners, key=attrgetter("service"), default=None),
        workers=[process for report in reports for process in report.processes],
    )
