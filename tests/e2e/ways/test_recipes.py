"""The recipes of ``docs/guides/recipes.md`` hold with the real programs, on one secure cluster."""

import re
import socket
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.init_site import NAMES, Site
from tests.e2e.ways import page
from tests.e2e.ways.recipe import Changes, Recipe
from tests.support.tools import needs

pytestmark = pytest.mark.e2e

ON_A_CHANGE: Final = dict(
    re.findall(r"\(#(\S+)\) \| (\w+) \|", page.section("recipes-for-real-programs"))
)
GREETS: Final = "curl -fs 127.0.0.1:8080 | grep bonjour"
CHANGES: Final = {
    "nginx": Changes(
        "sites/web.conf", "hello", good="bonjour", bad='"; typo "', reason="typo", probe=GREETS
    ),
    "haproxy": Changes(
        "haproxy.cfg", "hello", good="bonjour", bad="hola\n  typo", reason="typo", probe=GREETS
    ),
    "prometheus": Changes(
        "rules.yml",
        "up == 0",
        good="absent(up)",
        bad="up ==",
        reason="parse",
        probe="curl -fs 127.0.0.1:9090/api/v1/rules | grep absent",
    ),
    "gunicorn": Changes(
        "gunicorn.conf.py", "hello", good="bonjour", bad='" + typo + "', reason="typo", probe=GREETS
    ),
    "redis": Changes(
        "redis.conf",
        "100mb",
        good="200m",
        bad="plenty",
        reason="exited with code 1",
        probe="redis-cli -p 6380 config get maxmemory | grep 200000000",
    ),
    "traefik": Changes(
        "routes.yml",
        "rule:",
        good="rule: Path(`/new`) ||",
        bad="typo:",
        reason="ready",
        probe="curl -fs 127.0.0.1:8080/new",
    ),
}
REFUSED: Final = {
    "nginx": ('hola"; listen 127.0.0.1:{}; set $unused "', "Address already in use"),
    "haproxy": ("hola\n  bind 127.0.0.1:{}", "HAProxy has not loaded"),
}
"""Edits that pass the checker but cannot be reloaded if their port is in use, and the reasons."""


def for_each(recipes: Sequence[Recipe], work: Callable[[Recipe], None]) -> None:
    """Work on all programs concurrently, and raise all failures with their logs."""
    with ThreadPoolExecutor(len(recipes)) as pool:
        futures = {recipe: pool.submit(work, recipe) for recipe in recipes}
    errors = []
    for recipe, future in futures.items():
        if (error := future.exception()) is not None:
            error.add_note(f"--- {recipe.name}\n{recipe.run.output()[-2000:]}")
            errors.append(error)
    if errors:
        raise BaseExceptionGroup("some recipes failed", errors)


def check_rollouts_and_restart(recipe: Recipe) -> None:
    recipe.run.start()
    recipe.wait_applied()
    assert not recipe.has_good_edit()
    pids = recipe.program_pids()

    output = recipe.roll_out(recipe.changes.good)
    assert "committed" in output, output
    recipe.wait_good_edit()
    recipe.wait_applied()

    output = recipe.roll_out(recipe.changes.bad)
    assert recipe.changes.reason in output.partition("rolled back")[2], output
    recipe.wait_applied()
    recipe.wait_good_edit()
    assert ON_A_CHANGE[recipe.name] == ("reloads" if pids & recipe.program_pids() else "restarts")

    if recipe.name in REFUSED:
        check_refused_reload(recipe, *REFUSED[recipe.name])
    recipe.stop()
    check_start(recipe)


def check_refused_reload(recipe: Recipe, edit: str, reason: str) -> None:
    pids = recipe.program_pids()
    with socket.create_server(("127.0.0.1", 0)) as other_program:
        output = recipe.roll_out(edit.format(other_program.getsockname()[1]))
    assert reason in output.partition("rolled back")[2], output
    recipe.wait_applied()
    recipe.wait_good_edit()
    assert pids & recipe.program_pids(), "a restart would close the listeners"


def check_start(recipe: Recipe) -> None:
    recipe.run.start()
    recipe.wait_good_edit()
    recipe.stop()


@pytest.mark.long
@pytest.mark.timeout(600)
@needs("curl", "ps", "nginx", "haproxy", "prometheus", "promtool", "redis-server", "traefik")
def test_programs_keep_the_good_change_through_a_bad_one_a_restart_and_an_outage(
    tmp_path: Path,
) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path / "prod", stack)
        site.start(*NAMES)
        recipes = [
            stack.enter_context(closing(Recipe(site, name, changes)))
            for name, changes in CHANGES.items()
        ]
        for_each(recipes, check_rollouts_and_restart)
        for member in site.members.values():
            member.kill()
        for_each(recipes, check_start)


def test_every_recipe_is_tested() -> None:
    # test_ways.py runs Spring Boot.
    assert ON_A_CHANGE.keys() == {*CHANGES, "spring-boot"}
