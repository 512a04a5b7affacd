"""Makes a virtual environment independent of its image: ``python self_contained.py FOLDER``.

The base interpreter runs this on Debian, with patchelf installed. It adds to the folder::

    python/bin/python    the interpreter, which names the loader and the libraries below
    python/lib/          the standard library, the dynamic loader, and every shared library
    python/licenses/     the copyright files of those libraries
    bin/kvstore          launcher.py
    libexec/kvstore      pip's script, which obeys PYTHONPATH and Python's other variables
"""

import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Final

UNUSED: Final = (
    *("site-packages", "sitecustomize.py", "EXTERNALLY-MANAGED", "config-3*", "__pycache__"),
    *("test", "_test*", "idlelib", "tkinter", "_tkinter*", "turtle*", "pydoc_data", "_*dbm*"),
    "readline.*.so",
)
"""The parts of the standard library that are omitted."""
LOADED_BY_NAME: Final = ("libresolv.so.2", "libgcc_s.so.1")
"""The libraries that ldd may not list: for kvstore's resolver, and for glibc's ``pthread_exit``."""


def output_of(*command: str | Path) -> str:
    """Run a command, and return its output."""
    return subprocess.check_output(command, text=True).strip()


def copy_python(home: Path) -> Path:
    """Copy this interpreter and its standard library, and return the new executable."""
    library = Path(sysconfig.get_path("stdlib"))
    shutil.copytree(library, home / "lib" / library.name, ignore=shutil.ignore_patterns(*UNUSED))
    (home / "bin").mkdir()
    return Path(shutil.copy(sys.executable, home / "bin" / "python"))


def system_libraries(folder: Path) -> set[Path]:
    """Return the shared libraries outside the folder that Python or its extensions need."""
    listing = output_of("ldd", sys.executable, *folder.rglob("*.so"))
    if missing := re.findall(r"(\S+) => not found", listing):
        sys.exit(f"The build stage lacks {', '.join(missing)}; install them, or extend UNUSED.")
    libraries = {Path(path) for path in re.findall(r"(/\S+) \(0x", listing)}
    libc = next(path for path in libraries if path.name == "libc.so.6")
    libraries.update(libc.with_name(name) for name in LOADED_BY_NAME)
    return {path for path in libraries if not path.is_relative_to(folder)}


def copy_license(library: Path, licenses: Path) -> None:
    """Copy the copyright file of a library's Debian package."""
    if library.name.startswith("libpython"):
        return  # The standard library includes Python's license.
    owners = output_of("dpkg", "--search", f"*/{library.resolve().name}")
    for package in re.findall(r"^([^\s:]+):", owners, re.MULTILINE):
        shutil.copy(Path("/usr/share/doc", package, "copyright"), licenses / package)


def bind_libraries(folder: Path, python: Path, libraries: Path) -> None:
    """Make the interpreter and its extensions load only the copied libraries.

    Unlike RUNPATH, an RPATH takes precedence over the service's LD_LIBRARY_PATH, and also applies
    to indirect dependencies, except to those of a library that has a RUNPATH (ld.so(8)).
    """
    loader = libraries / Path(output_of("patchelf", "--print-interpreter", python)).name
    # In the other order, or in one call, patchelf 0.18 corrupts Debian's interpreter.
    output_of("patchelf", "--force-rpath", "--set-rpath", libraries, python)
    output_of("patchelf", "--set-interpreter", loader, python)
    for library in (*folder.rglob("*.so"), *folder.rglob("*.so.*")):
        if search_path := output_of("patchelf", "--print-rpath", library):
            output_of("patchelf", "--force-rpath", "--set-rpath", search_path, library)


def install_commands(folder: Path, python: Path) -> None:
    """Point the virtual environment to the copied interpreter, and install the launcher."""
    settings = f"home = {python.parent}\ninclude-system-site-packages = false\n"
    (folder / "pyvenv.cfg").write_text(settings)
    for link in list(folder.glob("bin/python*")):
        link.unlink()
        link.symlink_to(python)
    command = folder / "bin" / "kvstore"
    (folder / "libexec").mkdir()
    shutil.copy(command, folder / "libexec")
    # -I ignores the PYTHON variables of the service. Linux passes only one argument here.
    shebang = f"#!{folder}/bin/python -IBuXutf8\n"
    command.write_text(shebang + Path(__file__).with_name("launcher.py").read_text())


def main(folder: Path) -> None:
    """Add everything that the virtual environment needs from the system."""
    home = folder / "python"
    python = copy_python(home)
    (home / "licenses").mkdir()
    for library in system_libraries(folder):
        shutil.copy(library, home / "lib")
        copy_license(library, home / "licenses")
    bind_libraries(folder, python, home / "lib")
    install_commands(folder, python)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
