"""``make screenshots`` keeps working as the console changes."""

from pathlib import Path

import pytest

from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.screenshots import FLAGS, GUIDES, take_screenshots

pytestmark = [pytest.mark.e2e, pytest.mark.release]


def test_every_screenshot_of_the_guides_is_generated(
    open_page: OpenPage, new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster(flags=FLAGS)
    take_screenshots(open_page(cluster.urls[0]).context.new_page(), cluster, tmp_path)
    generated, published = (
        {file.name for file in each.glob("*.png")} for each in (tmp_path, GUIDES)
    )
    assert generated == published
