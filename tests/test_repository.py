"""Repository checks that no linter covers: lock files, make targets and banned patterns."""

import os
import re
import tomllib
from functools import cache
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parent.parent

# Built from fragments, so that this file passes its own check.
BANNED = re.compile(
    r"\b(?:" + "|".join(("TO" + "DO", "FIX" + "ME", "XX" + "X", "HA" + "CK")) + r")\b"
    r"|(?<![\w.$}])/(?:wo" + r"rk|ro" + r"ot|tm" + r"p|ho" + r"me/\w+|Us" + r"ers)/"
)
TEXT_SUFFIXES = {".py", ".pyi", ".md", ".toml", ".yml", ".yaml", ".lock", ".sh", ".txt", ".js"}
TEXT_NAMES = {"Makefile", "Dockerfile", "run"}
STATE_MACHINE = "The state machine imports only raft's types and codec"
SKIPPED_DIRECTORIES = {"build", "dist", "site", "htmlcov", "data", "__pycache__", "node_modules"}


@cache
def _files() -> tuple[Path, ...]:
    """Return all project text files, skipping environments, caches and run artifacts."""
    paths = []
    for directory, subdirectories, names in os.walk(ROOT):
        subdirectories[:] = sorted(
            name
            for name in subdirectories
            if name not in SKIPPED_DIRECTORIES
            and not name.endswith((".egg-info", ".kvstore"))
            and (not name.startswith(".") or name in {".ci", ".github"})
        )
        paths += [
            Path(directory, name)
            for name in sorted(names)
            if name in TEXT_NAMES or Path(name).suffix in TEXT_SUFFIXES
        ]
    return tuple(paths)


def _python_files() -> list[Path]:
    """Return all Python files except those whose first line marks them as generated."""
    sources = [path for path in _files() if path.suffix == ".py"]
    return [path for path in sources if "generated" not in _text(path).partition("\n")[0].lower()]


@cache
def _text(path: Path) -> str:
    return path.read_text(encoding="utf-8")


def _where(path: Path, line: int) -> str:
    return f"{path.relative_to(ROOT)}:{line}"


def _lock(name: str) -> dict[str, str]:
    """Map each canonical name in a lock file to its version. Every entry must be an exact pin."""
    pins: dict[str, str] = {}
    for line in _text(ROOT / name).splitlines():
        if line.startswith("#"):
            continue
        requirement = Requirement(line)
        (specifier,) = requirement.specifier
        assert specifier.operator == "==", line
        assert requirement.url is None, line
        pins[str(canonicalize_name(requirement.name))] = specifier.version
    return pins


@cache
def _project() -> dict[str, list[Requirement]]:
    """Return the requirements in pyproject.toml, by lock file."""
    project = tomllib.loads(_text(ROOT / "pyproject.toml"))["project"]
    extras = project["optional-dependencies"]
    extras["archive"] = extras["backup"] + extras["tracing"]
    runtime = [Requirement(line) for line in project["dependencies"]]
    return {"requirements.lock": runtime} | {
        f"requirements/{name}.lock": runtime + [Requirement(line) for line in extras[name]]
        for name in ("dev", "fuzz", "bench", "docs", "ansible", "archive")
    }


def test_repository_root_is_correct() -> None:
    # With a wrong root, every other test here would pass vacuously.
    names = {str(path.relative_to(ROOT)) for path in _python_files()}
    assert {"raft/types.py", "kvstore/__init__.py", "tests/test_repository.py"} <= names
    assert ROOT / ".ci" / "run" in _files()


def test_only_e2e_tests_sleep() -> None:
    # A test that sleeps is slow when it passes and fails when the machine is busy.
    sleeping = re.compile(r"\btime\.sle" + r"ep\(|\bfrom time import .*\bsle" + r"ep\b")
    assert [
        _where(path, number)
        for path in _python_files()
        if path.is_relative_to(ROOT / "tests") and not path.is_relative_to(ROOT / "tests" / "e2e")
        for number, line in enumerate(_text(path).splitlines(), start=1)
        if sleeping.search(line)
    ] == []


def test_no_module_imports_a_test_module() -> None:
    # Shared code belongs in tests/support, or in a support module beside the tests that use it.
    importing = re.compile(
        r"^ *(?:from|import) (?:tests\b|\.)[\w.]*?(?: import (?:\([^)]*?|.*?))?\btest_\w+",
        re.MULTILINE,
    )
    assert [
        f"{path.relative_to(ROOT)}: {statement}"
        for path in _python_files()
        for statement in importing.findall(_text(path))
    ] == []


def test_api_package_uses_no_timers_or_sockets() -> None:
    # Those belong in kvstore/member/server. sleep(0) only yields to the event loop.
    foreign = re.compile(
        r"asyncio\.(timeout|wait_for|sleep\((?!0\)))|\.call_(later|at)\(|\b(import|from) socket\b"
    )
    assert [
        _where(path, number)
        for path in _python_files()
        if path.is_relative_to(ROOT / "kvstore" / "member" / "api")
        for number, line in enumerate(_text(path).splitlines(), start=1)
        if foreign.search(line)
    ] == []


def test_no_banned_words_or_machine_specific_paths() -> None:
    assert [
        f"{_where(path, number)}: {match.group()}"
        for path in _files()
        if BANNED.search(_text(path))
        for number, line in enumerate(_text(path).splitlines(), start=1)
        if (match := BANNED.search(line))
    ] == []


@pytest.mark.parametrize(
    ("line", "banned"),
    [
        ("# TO" + "DO: later", True),
        ('open("/tm' + 'p/x")', True),
        ("cd /wo" + "rk/main", True),
        ("/ho" + "me/ada/kv", True),
        ("todos = 1", False),
        ("/v3/kv/range", False),
        ("Path.home()", False),
        ("https://example.com/work" + "/x", False),
    ],
)
def test_banned_words_are_recognized(line: str, banned: bool) -> None:
    assert bool(BANNED.search(line)) is banned


def test_import_contracts_cover_every_pure_package() -> None:
    settings = tomllib.loads(_text(ROOT / "pyproject.toml"))["tool"]["importlinter"]
    contracts = {contract["name"]: contract for contract in settings["contracts"]}
    layers = contracts["Products depend downward"]["layers"]
    below = re.findall(r"\b[a-z]\w+", " ".join(layers[layers.index("types") :]))
    pure = {f"kvstore.{package}" for package in ("store", *below)}
    # These are about files and the network.
    pure -= {"kvstore.atomic_file", "kvstore.file_advice", "kvstore.resolver", "kvstore.waiting"}
    pure.remove("kvstore.certificate_checks")
    assert pure >= {"kvstore.errors", "kvstore.types", "kvstore.util"}
    assert pure - set(contracts["Pure modules do no I/O"]["source_modules"]) == set()
    assert pure - set(contracts[STATE_MACHINE]["source_modules"]) == set()


def _make_targets() -> set[str]:
    return set(re.findall(r"^([a-z][a-z-]*):", _text(ROOT / "Makefile"), flags=re.MULTILINE))


def _make_commands() -> list[tuple[Path, str]]:
    """Return every `make x` command in the code blocks and inline code of the docs."""
    commands = []
    for path in _files():
        if path.suffix == ".md":
            for code in re.findall(r"```.*?```|`[^`\n]+`", _text(path), flags=re.DOTALL):
                commands += [(path, name) for name in re.findall(r"\bmake ([a-z][a-z-]*)", code)]
    return commands


def test_docs_mention_only_existing_make_targets() -> None:
    commands = _make_commands()
    assert {"run", "test", "check"} <= {name for _, name in commands}
    targets = _make_targets()
    assert [
        f"{path.relative_to(ROOT)}: make {name}" for path, name in commands if name not in targets
    ] == []


def test_make_help_describes_every_public_target() -> None:
    described = set(re.findall(r"^([a-z-]+):.*## \w", _text(ROOT / "Makefile"), re.MULTILINE))
    assert _make_targets() == described


LOCKS = (
    "requirements.lock",
    "requirements/dev.lock",
    "requirements/fuzz.lock",
    "requirements/bench.lock",
    "requirements/docs.lock",
    "requirements/ansible.lock",
    "requirements/archive.lock",
)


@pytest.mark.parametrize("name", LOCKS)
def test_locks_satisfy_pyproject_and_name_no_host(name: str) -> None:
    pins = _lock(name)
    assert "://" not in _text(ROOT / name)
    assert [
        str(requirement)
        for requirement in _project()[name]
        if not requirement.specifier.contains(pins.get(canonicalize_name(requirement.name), "0"))
    ] == []


@pytest.mark.parametrize("name", LOCKS[1:])
def test_all_locks_agree(name: str) -> None:
    assert _lock("requirements.lock").items() <= _lock(name).items()


def test_every_dependency_is_documented_with_its_version() -> None:
    pins: dict[str, str] = {}
    for name in LOCKS:
        pins |= _lock(name)
    table = _text(ROOT / "docs" / "internals" / "dependencies.md")
    rows = dict(re.findall(r"^\|[^|]*\| (\S+) \| (\S+) \|", table, re.MULTILINE))
    expected = {
        requirement.name: pins[canonicalize_name(requirement.name)]
        for name in LOCKS[1:]
        for requirement in _project()[name]
    }
    assert {name: rows.get(name) for name in expected} == expected


def test_ci_script_is_executable() -> None:
    assert os.access(ROOT / ".ci" / "run", os.X_OK)
