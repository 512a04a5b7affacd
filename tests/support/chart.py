"""Renders the plain manifests from the Helm chart; run it with ``make manifests``.

Each manifest records a digest of its sources, so tests can detect a stale one without helm.
"""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import yaml

DEPLOY: Final = Path(__file__).resolve().parents[2] / "deploy"
CHART: Final = DEPLOY / "helm"
TOOLS_PATH: Final = os.pathsep.join(filter(None, map(os.environ.get, ("KUBE_BIN", "PATH"))))
HELM: Final = shutil.which(os.environ.get("HELM") or "helm", path=TOOLS_PATH)
INSTALL_HINT: Final = (
    "install the conda-forge packages kubernetes-helm and kubernetes-server, for example with "
    "`micromamba create -p DIR -c conda-forge kubernetes-helm kubernetes-server`, and set "
    "KUBE_BIN=DIR/bin (or HELM=/path/to/helm)"
)
NAMESPACE: Final = "kvstore"
RELEASE: Final = "kvstore"
# A helm built with `go install` assumes Kubernetes 1.20 by default.
BARE_TEMPLATE: Final = (
    "template",
    RELEASE,
    str(CHART),
    "--namespace",
    NAMESPACE,
    "--kube-version=1.31",
    "--skip-tests",
)
OPEN_VALUES: Final = f"--values={Path(__file__).with_name('open-values.yaml')}"
TEMPLATE: Final = (*BARE_TEMPLATE, OPEN_VALUES)
VARIANTS: Final = tuple(
    sorted(path.name.removesuffix("-values.yaml") for path in (CHART / "ci").glob("*-values.yaml"))
)
_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
"""The Python parser takes longer to read a manifest than helm takes to render it."""


class HelmError(Exception):
    """Helm failed; the message is its standard error."""


def manifest_of(variant: str) -> Path:
    """Return the path of a variant's manifest."""
    return DEPLOY / "kubernetes" / f"{variant}.yaml"


def resources_of(text: str) -> list[dict[str, Any]]:
    """Parse the resources in a manifest."""
    return [each for each in yaml.load_all(text, _LOADER) if each]


def only(resources: list[dict[str, Any]], kind: str) -> dict[str, Any]:
    """Return the one resource of a kind."""
    (resource,) = [each for each in resources if each["kind"] == kind]
    return resource


def jobs(resources: list[dict[str, Any]], component: str) -> list[dict[str, Any]]:
    """Return the jobs of a component."""
    return [
        each
        for each in resources
        if each["kind"] == "Job"
        and each["metadata"]["labels"].get("app.kubernetes.io/component") == component
    ]


def member_env(stateful_set: dict[str, Any]) -> dict[str, Any]:
    """Return the literal environment variables of a member."""
    (container,) = stateful_set["spec"]["template"]["spec"]["containers"]
    return {variable["name"]: variable.get("value") for variable in container["env"]}


def mount_config_maps(resources: list[dict[str, Any]], names: list[str], directory: Path) -> None:
    """Write the keys of the named ConfigMaps as files, like a volume with optional sources."""
    for each in resources:
        if each["kind"] == "ConfigMap" and each["metadata"]["name"] in names:
            directory.mkdir(exist_ok=True)
            for key, value in each["data"].items():
                (directory / key).write_text(value, encoding="utf-8")


def _values_of(variant: str) -> Path:
    return CHART / "ci" / f"{variant}-values.yaml"


def heading(variant: str) -> str:
    """Return the first line that an up-to-date manifest must have."""
    digest = hashlib.sha256()
    templates = sorted([*CHART.glob("templates/*.*"), *CHART.glob("files/*.py")])
    for path in (CHART / "Chart.yaml", CHART / "values.yaml", _values_of(variant), *templates):
        if path.name != "NOTES.txt":
            digest.update(path.read_bytes())
    return f"# Rendered by `make manifests` from deploy/helm, {digest.hexdigest()[:16]}\n"


def helm(*arguments: str | Path) -> str:
    """Run helm and return its output.

    Raises:
        HelmError: Helm exited with an error.
    """
    assert HELM is not None, "callers must check that helm is installed"
    result = subprocess.run([HELM, *arguments], check=False, capture_output=True, text=True)
    if result.returncode:
        raise HelmError(result.stderr)
    return result.stdout


def render(variant: str, *more: str) -> str:
    """Render a variant's manifest, passing ``more`` to helm."""
    return heading(variant) + helm(*BARE_TEMPLATE, "--values", _values_of(variant), *more)


def main() -> int:
    """Regenerate all manifests."""
    if HELM is None:
        sys.stderr.write(f"helm not found: {INSTALL_HINT}\n")
        return 1
    for variant in VARIANTS:
        manifest_of(variant).write_text(render(variant), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
