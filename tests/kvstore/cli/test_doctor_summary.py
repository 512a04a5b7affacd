"""The last line of ``doctor``, which scripts read."""

from kvstore.cli.admin import doctor
from kvstore.tools.doctor.diagnose import Diagnosis
from kvstore.tools.doctor.service_checks import check_service_health
from kvstore.types import ServiceHealthResponse


def test_verdicts_on_services_leave_the_cluster_without_problems(capsys):
    findings = tuple(check_service_health(ServiceHealthResponse(unserved_routes=1)))
    doctor._show(Diagnosis(findings, (), [], ()))
    summary = capsys.readouterr().out.splitlines()[-1]
    assert summary == "no problems found in the cluster; some services need attention"
