"""Compare kvstore with etcd on seeded call sequences: ``python -m tests.conformance``."""

import argparse
import sys
import tempfile
from pathlib import Path

from tests.conformance.grpc_servers import GrpcServer
from tests.conformance.search import Search
from tests.conformance.servers import Server
from tests.e2e.processes import ETCD


def main() -> str | None:
    """Return a report of the first difference, or None if all sequences match."""
    parser = argparse.ArgumentParser(prog="make conformance", description=__doc__)
    parser.add_argument("--seeds", type=int, default=100, help="number of sequences to run")
    parser.add_argument("--from", dest="first", type=int, default=1, help="the first seed")
    parser.add_argument("--grpc", action="store_true", help="use gRPC where possible")
    options = parser.parse_args()
    if ETCD is None:
        return "etcd is not installed; install it with `apt-get install etcd-server`."
    with tempfile.TemporaryDirectory(prefix="conformance") as directory:
        with Search(Path(directory), GrpcServer if options.grpc else Server) as search:
            for number in range(options.seeds):
                report = search.run(options.first + number)
                if report is not None:
                    return report
                sys.stderr.write(f"\r{number + 1} of {options.seeds} match ")
        sys.stdout.write(f"\n{options.seeds} sequences match, {search.calls} calls.\n")
        for name, count in sorted(search.explained.items()):
            sys.stdout.write(f"{count:8} x {name}\n")
    return None


if __name__ == "__main__":
    sys.exit(main())
