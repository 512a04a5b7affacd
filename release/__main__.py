"""``make dist``: builds the distributions, checks them, and only then moves them to ``dist/``."""

import shutil
import tempfile
from pathlib import Path

from release.build import (
    CLIENT_DIRECTORY,
    CLIENT_FILES,
    PACKAGES,
    ROOT,
    build_client,
    build_product,
)
from release.check import (
    check_contents,
    check_disjoint,
    check_installed,
    check_metadata,
    check_portable,
)


def main() -> None:
    """Build and check everything outside the checkout."""
    shutil.rmtree(ROOT / "dist", ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix="kvstore-dist-") as directory:
        scratch = Path(directory).resolve()
        output = scratch / "dist"
        output.mkdir()
        print("Building …", flush=True)
        sdist, product = build_product(scratch, output)
        client = build_client(scratch, output)
        # The wheel was built from the sdist, so this checks both.
        check_contents(product, PACKAGES)
        check_contents(client, CLIENT_FILES, CLIENT_DIRECTORY)
        check_portable(product)
        check_metadata(product)
        check_metadata(client)
        check_disjoint(product, client)
        print("Testing in clean environments …", flush=True)
        check_installed(scratch, product, client)
        shutil.move(output, ROOT / "dist")
    for path in (sdist, product, client):
        print(f"dist/{path.name}")


if __name__ == "__main__":
    main()
