"""Run every etcdctl subcommand in every cluster configuration: ``python -m tests.etcdctl``."""

import sys
import tempfile
from pathlib import Path

import click

from tests.e2e.cluster import Cluster
from tests.e2e.processes import ETCD
from tests.etcdctl.comparison import SETTINGS, compare
from tests.etcdctl.tool import ETCDCTL, Tool

PERF_SECONDS = 150.0


@click.command()
@click.option("--perf", is_flag=True, help="Also run `check perf` and `check datascale` (load s).")
@click.option("--only", default="", help="Run only configurations whose name contains this text.")
def main(only: str, *, perf: bool) -> None:
    """Compare etcdctl's output for kvstore and etcd."""
    if ETCDCTL is None:
        raise click.ClickException("etcdctl is not installed: apt-get install etcd-client")
    if ETCD is None:
        click.echo("etcd is not installed (apt-get install etcd-server); skipping the comparison")
    failed = False
    for setting in SETTINGS:
        if only in str(setting):
            with tempfile.TemporaryDirectory(prefix="etcdctl") as directory:
                differences = compare(setting, Path(directory))
            click.echo("\n".join([f"{setting}: {len(differences)} differences", *differences]))
            failed |= bool(differences)
    if perf:
        failed |= not _perf()
    sys.exit(failed)


def _perf() -> bool:
    """Return whether a three-node kvstore cluster passes both etcdctl load tests."""
    with tempfile.TemporaryDirectory(prefix="etcdctl") as directory:
        system = Cluster(Path(directory))
        try:
            system.start()
            tests = [
                Tool(system).run("check", what, "--load=s", seconds=PERF_SECONDS)
                for what in ("perf", "datascale")
            ]
        finally:
            system.close()
    for result in tests:
        click.echo("\n".join(line for line in result.stdout.splitlines() if ":" in line))
    return all(result.returncode == 0 for result in tests)


if __name__ == "__main__":
    main()
