"""The purity contract names every module without I/O in the packages that have both kinds."""

import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
DOES_IO = {
    "changes.folders": "file_warnings",
    "tools.doctor": "auth_service_checks diagnose document_checks marker_checks probe route_checks",
    "tools.gitops": "apply_watch commits directory export git past "
    "baseline drift edits file_history gateway_credentials gateway_drift gateway_files "
    "removed_secrets source_plan sources undo work_tree",
}


@pytest.mark.parametrize("package", DOES_IO)
def test_every_module_is_under_the_contract_or_known_to_do_io(package):
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]
    (pure,) = (each for each in contracts["contracts"] if each["name"] == "Pure modules do no I/O")
    folder = ROOT.joinpath("kvstore", *package.split("."))
    modules = {path.stem for path in folder.glob("*.py")} - {"__init__"}
    unchecked = {m for m in modules if f"kvstore.{package}.{m}" not in pure["source_modules"]}
    assert unchecked == set(DOES_IO[package].split())
