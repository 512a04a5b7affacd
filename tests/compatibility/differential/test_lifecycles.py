"""Running instances behave as in the previous release, apart from ``intended.py``."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.compatibility.differential.intended import CORRECTED_STEPS
from tests.e2e.upgrades.lifecycles import record
from tests.e2e.versions import PREVIOUS_RELEASE, ROOT, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]


def test_only_the_corrected_steps_differ(tmp_path: Path) -> None:
    sources = source_of(PREVIOUS_RELEASE, tmp_path / "source"), ROOT
    with ThreadPoolExecutor() as pool:
        old, new = pool.map(record, sources, (tmp_path / "old", tmp_path / "new"))
    assert new == old | CORRECTED_STEPS
