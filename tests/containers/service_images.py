"""Images of a service, to which the guide's lines add kvstore.

No registry is needed: BusyBox is the program, and each image imitates a family of base images.
"""

import re
import shlex
from typing import Final

import yaml

from kvstore.version import KVSTORE_VERSION
from tests.containers.base_image import BASE_IMAGE, ROOT
from tests.containers.project import Project

GUIDE: Final = ROOT / "docs/guides/containers.md"
CREDENTIALS: Final = "prod/clients/web"
BASES: Final = {
    # Another Python, and broken libraries that kvstore must not load.
    "debian": f"""
        FROM {BASE_IMAGE}
        RUN mkdir /app && cd /app && touch libssl.so.3 libm.so.6 libz.so.1 click.py
        COPY ca.pem /etc/ssl/certs/ca-certificates.crt
        ENV PYTHONHOME=/app PYTHONPATH=/app LD_LIBRARY_PATH=/app LANG=en_US.UTF-8 LC_CTYPE=C
    """,
    # Like Alpine with its glibc compatibility package.
    "musl": """
        FROM scratch
        COPY busybox /bin/sh
        COPY ld-musl-* /lib/
        COPY ld-musl-* /lib/libc.so.6
        COPY ca.pem /etc/ssl/certs/ca-certificates.crt
    """,
    "empty": "FROM scratch",
}
_SERVICE: Final = """
COPY busybox /busybox
COPY --chown=4321:4321 state /var/lib/web
USER 4321:4321
"""


def _block(language: str) -> str:
    (block,) = re.findall(rf"```{language}\n(.*?)```", GUIDE.read_text("utf-8"), re.DOTALL)
    return str(block)


def build(project: Project, base: str) -> None:
    """Build the image ``web-BASE``. Except for the empty one, it trusts the cluster's CA."""
    dockerfile = _block("dockerfile").replace("FROM YOUR-IMAGE", BASES[base]) + _SERVICE
    dockerfile = dockerfile.replace("VERSION", KVSTORE_VERSION)
    project.run(
        "mkdir -p service/state && touch service/state/healthz",
        f'cp "$(command -v busybox)" /lib/ld-musl-*.so.1 {CREDENTIALS}/ca.pem service',
        f"echo {shlex.quote(dockerfile)} >service/Dockerfile",
        f"docker build --quiet --network=none --tag=web-{base} service",
    )


def write_compose_file(project: Project, name: str) -> None:
    """Write the guide's Compose service once per image. Each serves its configuration file."""
    service = yaml.safe_load(_block("yaml"))["services"]["web"]
    service["command"] = ["/busybox", "httpd", "-f", "-p", "8080", "-h", "/var/lib/web"]
    service["networks"] = ["cluster"]
    services = {base: service | {"image": f"web-{base}"} for base in BASES}
    text = yaml.safe_dump({"services": services, "networks": {"cluster": None}})
    project.run(f"echo {shlex.quote(text)} >{name}")
