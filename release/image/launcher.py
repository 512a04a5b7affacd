"""The ``kvstore`` command for a service's own image, whatever that image contains or sets.

The program that kvstore starts gets ``os.environ``, which must equal the container's environment.
"""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvstore.cli.__main__ import run

CA_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Alpine and distroless
    "/etc/pki/tls/certs/ca-bundle.crt",  # Red Hat
    "/etc/ssl/ca-bundle.pem",  # SUSE
)


def restore_locale() -> None:
    """Undo the ``LC_CTYPE`` that Python sets when it starts in the C locale (PEP 538)."""
    with suppress(OSError):
        original = Path("/proc/self/environ").read_bytes()
        os.environ.pop("LC_CTYPE", None)
        for variable in original.split(b"\0"):
            name, _, value = variable.partition(b"=")
            if name == b"LC_CTYPE":
                os.environb[name] = value


def trust_image_cas() -> None:
    """Give OpenSSL the image's CAs, because it looks only where Debian keeps them."""
    bundle = next((path for path in CA_BUNDLES if Path(path).exists()), None)
    if bundle is not None and "SSL_CERT_FILE" not in os.environ:
        os.putenv("SSL_CERT_FILE", bundle)  # This leaves os.environ unchanged.


def choose_temporary_directory() -> None:
    """Use the container's shared memory if the root file system is read-only or empty."""
    if not os.access(os.environ.get("TMPDIR", "/tmp"), os.W_OK):  # noqa: S108 - only inspected
        import tempfile

        tempfile.tempdir = "/dev/shm"  # noqa: S108 - tempfile chooses unpredictable names


if __name__ == "__main__":
    restore_locale()
    trust_image_cas()
    choose_temporary_directory()
    sys.exit(run())
