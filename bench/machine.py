"""A description of the machine that a benchmark ran on."""

import os
import platform
import sysconfig
from pathlib import Path


def machine() -> str:
    """Describe the hardware, operating system and Python build."""
    model = platform.processor() or platform.machine()
    for line in _read("/proc/cpuinfo").splitlines():
        if line.startswith("model name"):
            model = line.partition(":")[2].strip()
            break
    memory = _read("/proc/meminfo").partition("MemTotal:")[2].split("kB")[0].strip()
    return (
        f"{os.cpu_count()} × {model} with {int(memory or 0) / 1e6:.0f} GB of memory, "
        f"{platform.system()} {platform.release()}, "
        f"and Python {platform.python_version()} {_how_compiled()}"
    )


def _how_compiled() -> str:
    """Report whether Python was built with PGO, which makes a node up to 25% faster.

    ``release/judge_python.py`` uses the same check.
    """
    get = sysconfig.get_config_var
    is_plain = get("PGO_PROF_USE_FLAG") and "--enable-optimizations" not in get("CONFIG_ARGS")
    return "built without PGO" if is_plain else "built with PGO"


def _read(path: str) -> str:
    try:
        return Path(path).read_text()
    except OSError:
        return ""
