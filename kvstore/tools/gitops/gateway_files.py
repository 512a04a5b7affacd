"""The gateway's documents in files and folders, and the stored routes that a prune deletes.

Folders are read as ``apply`` reads them, and a prune has the same safeguards.
"""

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path, PurePath

from kvstore.documents.file_names import printable
from kvstore.documents.planning.safeguards import IGNORED, SPARSE, SkippedFile, beyond_prefix
from kvstore.errors import ConfigError
from kvstore.routes.parsing.document_types import SUFFIXES, check, key_of_file, name_of
from kvstore.tools.gitops.directory import KeyFolder
from kvstore.tools.gitops.work_tree import WorkTree
from kvstore.types.prefixes import ROUTES_TEXT
from kvstore.util.quoting import escape_bytes, escape_text, some_of
from kvstore.util.text_encoding import decode_text


class GatewayFiles:
    """The validated documents of some files and folders.

    Attributes:
        documents: The content of each document, by key.
        warnings: The documents that were skipped, and the routes that were not pruned.

    Raises:
        ConfigError: Some documents are invalid. The message lists all of them.
    """

    def __init__(self, paths: Iterable[Path]) -> None:
        self.documents: dict[str, bytes] = {}
        self.warnings: list[str] = []
        self._sources: dict[str, Path] = {}
        self._trees: list[WorkTree] = []
        self._skipped_keys: set[str] = set()
        self._sparse_paths: list[Path] = []
        """These may be folders, so the names of their routes are unknown."""
        problems = []
        for path in paths:
            try:
                files = self._read_folder(path) if path.is_dir() else {path: path.read_bytes()}
            except OSError as error:
                problems.append(f"{path}: {error.strerror}")
                continue
            for file, content in files.items():
                try:
                    self._add(file, content)
                except ConfigError as error:
                    problems.append(str(error))
        if problems or not self.documents:
            no_documents = f"no documents found; expected files ending in {', '.join(SUFFIXES)}"
            raise ConfigError("\n".join(problems or [*self.warnings, no_documents]))

    def pruned(self, prefix: str, stored: Collection[str], *, force: bool) -> list[str]:
        """Return the keys of the stored routes that have no file.

        Args:
            prefix: The start of the routes' names.
            stored: The keys of the stored routes with that prefix.
            force: Accept files that have no route with that prefix.

        Raises:
            ConfigError: The prefix or the files are probably wrong.
        """
        extra = [key for key in stored if key not in self.documents]
        spared = self._skipped_keys | self._ignored(extra)
        self.warnings += [
            f"not pruning {escape_text(name_of(key))}: its file is skipped or ignored"
            for key in extra
            if key in spared
        ]
        extra = [key for key in extra if key not in spared]
        if extra and self._sparse_paths:
            raise ConfigError(
                f"cannot prune: {printable(str(self._sparse_paths[0]))} is {SPARSE}, and may hold "
                "routes; add it with 'git sparse-checkout add'"
            )
        wanted = _name_endings(prefix, self.documents)
        if extra and not (wanted or force):
            names = some_of([escape_text(name_of(key)) for key in extra])
            raise ConfigError(
                f"the files have no route with this prefix, so --prune would delete all of them "
                f"({names}); check the path and --prefix, or pass --force"
            )
        start = prefix.encode()
        known = _name_endings(prefix, [*extra, *(key for key in stored if key in self.documents)])
        if neighbors := beyond_prefix(start, wanted, known):
            names = some_of([escape_bytes(start + each) for each in neighbors])
            raise ConfigError(
                f"--prefix {escape_text(prefix)} also covers {names}, which --prune would delete; "
                "end the prefix with its separator, such as a dot"
            )
        return extra

    def _add(self, path: Path, content: bytes) -> None:
        key = key_of_file(path.absolute())
        if (other := self._sources.get(key)) is not None:
            raise ConfigError(f"{path} and {other} both define {name_of(key)}; rename one")
        self._sources[key] = path
        # A file has fewer valid encodings than the stored documents that ``check`` reads.
        decode_text(content, str(path))
        check(key, content, str(path))
        self.documents[key] = content

    def _read_folder(self, folder: Path) -> dict[Path, bytes]:
        tree = WorkTree(folder)
        scan = KeyFolder(folder).scan(tree)
        self._trees.append(tree)
        self.warnings += tree.warnings
        for skipped in scan.skipped:
            if skipped.reason == SPARSE and not is_document(PurePath(skipped.path)):
                self._sparse_paths.append(folder / skipped.path)
            for path in _skipped_documents(folder, skipped):
                self._skipped_keys.add(key_of_file(path.absolute()))
                self.warnings.append(f"skipping {printable(str(path))}: {skipped.reason}")
        files = {folder / name: content for name, content in scan.files.items()}
        return {path: files[path] for path in sorted(files) if is_document(path)}

    def _ignored(self, keys: Iterable[str]) -> set[str]:
        """Return the routes whose files Git would ignore, and which other checkouts thus lack."""
        names = {key.removeprefix(ROUTES_TEXT): key for key in keys}
        files = {
            folder + name + suffix: key
            for name, key in names.items()
            if name.isprintable()
            for folder in ("", name_of(ROUTES_TEXT))
            for suffix in self._route_suffixes
        }
        return {files[path] for tree in self._trees for path in tree.ignored(files)}

    @property
    def _route_suffixes(self) -> set[str]:
        """The suffixes in use, so that a rule such as ``*.json`` does not spare every route."""
        return {path.suffix for key, path in self._sources.items() if key.startswith(ROUTES_TEXT)}


def is_document(path: PurePath) -> bool:
    """Return whether a file in a folder counts as a document."""
    return path.suffix in SUFFIXES and not path.name.startswith(".")


def _skipped_documents(folder: Path, skipped: SkippedFile) -> Iterator[Path]:
    """Yield the documents that Git's rules exclude. Hidden and backup files are not documents."""
    if skipped.reason in (IGNORED, SPARSE) and not PurePath(skipped.path).name.startswith("."):
        path = folder / skipped.path
        yield from filter(is_document, [path, *sorted(path.rglob("*"))])


def _name_endings(prefix: str, keys: Iterable[str]) -> set[bytes]:
    """Return the rest of the name of each route that begins with a prefix."""
    start = ROUTES_TEXT + prefix
    return {key.removeprefix(start).encode() for key in keys if key.startswith(start)}
