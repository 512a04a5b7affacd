"""A process that pins its modules, loses its files and descriptors, and then resolves lazy imports.

The arguments are ``client`` or ``server``, and the folder with its copy of kvstore, which it
deletes. It prints the module of each lazy import that fails.
"""

import mimetypes
import pkgutil
import resource
import shutil
import sys
from importlib import import_module
from types import LazyImportType

import kvstore
from kvstore.shared.runtime import pinned_modules

COMMANDS_ONLY = ("kvstore.cli", "kvstore.provisioning", "kvstore.testing", "kvstore.__main__")


def module_names(path: list[str], prefix: str) -> list[str]:
    """List a package's modules without importing any."""
    names = []
    for each in pkgutil.iter_modules(path, prefix):
        names.append(each.name)
        if each.ispkg:
            folder = f"{path[0]}/{each.name.rpartition('.')[2]}"
            names += module_names([folder], each.name + ".")
    return names


def resolve_all() -> set[str]:
    """Resolve the lazy imports of our modules, also of those that this loads."""
    failed: set[str] = set()
    done: set[str] = set()
    while names := [n for n in sys.modules if n.startswith(("kvstore", "wal")) and n not in done]:
        done.update(names)
        for name in names:
            for attribute, value in list(vars(sys.modules[name]).items()):
                try:
                    if type(value) is LazyImportType:
                        getattr(sys.modules[name], attribute)
                except (ImportError, OSError) as error:
                    sys.stderr.write(f"{name}.{attribute}: {error!r}\n")
                    failed.add(repr(value).split("'")[1].partition(".")[0])
    return failed


def main() -> None:
    profile, folder = sys.argv[1:]
    assert kvstore.__file__.startswith(folder)
    if profile == "server":
        pinned_modules.pin_server_modules("dns")
        names = module_names(list(kvstore.__path__), "kvstore.")
        names = [name for name in names if not name.startswith(COMMANDS_ONLY)]
        mimetypes.knownfiles.clear()  # As ``AiohttpLoader`` does.
    else:
        pinned_modules.pin_client_modules()
        names = ["kvstore.cli.programs.run", "kvstore.cli.programs.render"]
    shutil.rmtree(folder)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
    for name in names:
        import_module(name)
    sys.stdout.write(" ".join(sorted(resolve_all())))


if __name__ == "__main__":
    main()
