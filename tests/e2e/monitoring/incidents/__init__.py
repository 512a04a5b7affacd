"""The scripts of the incidents in ``test_incidents.py``, grouped like the runbooks.

A script causes its incident, yields while the test checks the alerts and ``doctor``, and then takes
the runbook's first applicable step.
"""

from collections.abc import Generator

type Script = Generator[None]
