"""Runs the checks on the cluster of a kubeconfig, or else on a confined node of their own."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.containers.podman import ROOT, Podman
from tests.e2e.versions import PREVIOUS_RELEASE, source_of
from tests.kubelet.release import PREVIOUS_IMAGE, PREVIOUS_SOURCE

HERE: Final = Path(__file__).resolve().parent
WORK: Final = ROOT / ".make" / "kubelet"
IMAGE: Final = "localhost/kvstore:test"
PROGRAMS: Final = ("apt-get", "catatonit", "ip", "micromamba", "mmdebstrap", "nft", "openssl")
ENVIRONMENTS: Final = {
    "tools": "kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 "
    "kubernetes-helm=4 etcd coredns",
    "builder": "podman=5.8",
}
DEBIAN_PACKAGES: Final = ("containerd", "runc", "containernetworking-plugins")
PAUSE_DOCKERFILE: Final = """\
FROM scratch
COPY catatonit /
USER 65535
ENTRYPOINT ["/catatonit", "-P"]
"""


def install_tools() -> None:
    """Install Kubernetes, its runtime and Podman into ``WORK``, unless they are there."""
    stamp, versions = WORK / ".stamp", repr((ENVIRONMENTS, DEBIAN_PACKAGES))
    if stamp.exists() and stamp.read_text() == versions:
        return
    for name, packages in ENVIRONMENTS.items():
        options = ("--quiet", "--yes", f"--prefix={WORK / name}", "--channel=conda-forge")
        subprocess.run(["micromamba", "create", *options, *packages.split()], check=True)
    # Unpacked instead of installed, so that no service starts.
    with tempfile.TemporaryDirectory() as downloads:
        subprocess.run(["apt-get", "-qq", "download", *DEBIAN_PACKAGES], cwd=downloads, check=True)
        for package in Path(downloads).glob("*.deb"):
            subprocess.run(["dpkg", "--extract", package, WORK / "debian"], check=True)
    stamp.write_text(versions)


def build_images() -> None:
    """Build the archives that the node imports. Unchanged layers come from the cache."""
    os.environ["PATH"] += f":{WORK}/builder/bin"
    podman = Podman()
    shutil.rmtree(WORK / "images", ignore_errors=True)
    (WORK / "images").mkdir()
    PREVIOUS_SOURCE.unlink(missing_ok=True)
    previous = source_of(PREVIOUS_RELEASE, PREVIOUS_SOURCE).resolve()
    with podman.running(), tempfile.TemporaryDirectory() as pause:
        shutil.copy(str(shutil.which("catatonit")), pause)
        Path(pause, "Dockerfile").write_text(PAUSE_DOCKERFILE)
        contexts = {IMAGE: ROOT, PREVIOUS_IMAGE: previous, "localhost/pause:1": Path(pause)}
        for tag, context in contexts.items():
            podman.build(context, [tag])
            podman.save(tag, WORK / "images" / f"{Path(tag).name.replace(':', '-')}.tar")


def checks(kubeconfig: Path, image: str, options: list[str]) -> list[str]:
    """Return the command that runs the checks."""
    variables = (f"TEST_KUBECONFIG={kubeconfig.resolve()}", f"TEST_IMAGE={image}")
    # The checks build on each other, and the node's root file system is read-only.
    defaults = ("--exitfirst", "--verbose", "-p", "no:cacheprovider", "-p", "no:hypothesispytest")
    pytest = (sys.executable, "-m", "pytest", str(HERE / "checks.py"))
    return ["env", *variables, *pytest, *defaults, *options]


def main() -> int:
    """Run the checks, and return pytest's exit code."""
    parser = argparse.ArgumentParser(
        description=__doc__, epilog="Other options go to pytest.", allow_abbrev=False
    )
    parser.add_argument("--kubeconfig", type=Path, help="a disposable cluster, such as kind's")
    parser.add_argument("--image", help="REPOSITORY:TAG of this tree's image in that cluster")
    arguments, options = parser.parse_known_args()
    if bool(arguments.kubeconfig) != bool(arguments.image):
        parser.error("--kubeconfig and --image need each other")
    if arguments.kubeconfig:
        return subprocess.call(checks(arguments.kubeconfig, arguments.image, options))
    has_cgroup_v1 = Path("/sys/fs/cgroup/memory").is_dir()
    if os.geteuid() or not has_cgroup_v1 or not all(map(shutil.which, PROGRAMS)):
        parser.error(f"pass --kubeconfig, or run as root with cgroup v1 and {', '.join(PROGRAMS)}")
    sys.stderr.write("Preparing tools and images, which takes several minutes …\n")
    install_tools()
    build_images()
    node = ["env", f"WORK={WORK}", str(HERE / "node.sh")]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        subprocess.run([*node, "up"], check=True)
        return subprocess.call([*node, "run", *checks(WORK / "state/kubeconfig", IMAGE, options)])
    finally:
        subprocess.run([*node, "down"], check=True)


if __name__ == "__main__":
    sys.exit(main())
