"""The description of this installation, which distinguishes builds of one version."""

import platform
import ssl
import sys
from pathlib import PurePath
from typing import Final


def describe_build(prefix: PurePath) -> str:
    """Describe the running interpreter, and the release if ``install.sh`` has named it.

    Args:
        prefix: The Python environment. A release's name has its build time or its commit.
    """
    tls_library = " ".join(ssl.OPENSSL_VERSION.split()[:2])
    runtime = f"{platform.machine()}, Python {platform.python_version()}, {tls_library}"
    return f"{prefix.name} ({runtime})" if prefix.parent.name == "releases" else runtime


BUILD: Final = describe_build(PurePath(sys.prefix))
