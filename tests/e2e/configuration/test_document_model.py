"""A document equals its model, in order, after any use of REST, the CLI and etcd's API."""

import copy
import itertools
import json
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest
import yaml
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    rule,
    run_state_machine_as_test,
)

from kvstore.cli.main import main
from kvstore.client import Store
from kvstore.types import DOCUMENT_LEAVES_MAX
from tests.e2e.cluster import Cluster
from tests.e2e.members import restore
from tests.e2e.processes import wait_for
from tests.support.write_plans import DOCUMENTS, merge_patch

pytestmark = [pytest.mark.e2e, pytest.mark.long]

INDEXES = st.integers(0, 30)
PUTS: dict[type, tuple[str, Any]] = {
    int: ("7", 7),
    float: ("0.5", 0.5),
    bool: ("false", False),
    str: ("8", "8"),
    list: ("- 1\n- b\n", [1, "b"]),
    dict: ("{}", {}),
    type(None): ("null", None),
}
"""For each type, the text of a plain put and the value that it stands for."""


class Site:
    """A cluster, whose members take turns to serve requests."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.directory = cluster, directory
        self._urls, self._numbers = itertools.cycle(cluster.urls), itertools.count()
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def new_name(self) -> str:
        return f"n{next(self._numbers)}"

    def rest(self, method: str, target: str, body: Any = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(next(self._urls) + target, data, method=method)
        try:
            with self._opener.open(request, timeout=60) as response:
                return json.load(response)
        except HTTPError as error:
            with error:
                raise AssertionError(f"{error.code}: {error.read().decode()}") from None

    def cli(self, *arguments: object) -> None:
        assert (
            main(["--endpoints", next(self._urls), "--command-timeout=60s", *map(str, arguments)])
            == 0
        )

    def has(self, prefix: str, model: Any) -> bool:
        document = self.rest("GET", f"/v1/config?prefix={prefix}&format=json")
        return json.dumps(document) == json.dumps(model)

    def store(self, prefix: str, document: Any, method: str) -> None:
        """Store a document with a command, or with PUT and some more parameters."""
        if method.startswith("PUT"):
            target = (
                f"/v1/config?prefix={prefix}&format=json&prune=true{method.removeprefix('PUT')}"
            )
            if "rollout" in self.rest("PUT", target, document):
                wait_for("the commit", lambda: self.is_idle(prefix), 60)
        else:
            (file := self.directory / "file.yaml").write_text(yaml.dump(document, sort_keys=False))
            self.cli(*method.split(), "--prune", "--keys-only", f"--prefix={prefix}", file)

    def is_idle(self, prefix: str) -> bool:
        rollouts = self.rest("GET", f"/v1/rollouts/{prefix}?keys_only")["rollouts"]
        return all(each["state"] == "committed" for each in rollouts)


METHODS = ["PUT", "apply -y", "PUT&steps=none", "rollout --steps=none", "PUT&stored"]


def leaves(mapping: dict[str, Any], parent: str) -> Iterator[tuple[str, dict[str, Any], str]]:
    """Yield each leaf's key, mapping and name."""
    for name, value in mapping.items():
        if value and isinstance(value, dict):
            yield from leaves(value, f"{parent}{name}/")
        else:
            yield parent + name, mapping, name


class Documents(RuleBasedStateMachine):
    def __init__(self, site: Site, db: Store, finished: dict[str, Any]) -> None:
        super().__init__()
        self.site, self.db, self.finished = site, db, finished
        self.model: dict[str, Any] = {}
        self.move()

    def move(self) -> None:
        self.prefix = f"config/{self.site.new_name()}/"
        self.past: list[tuple[int, dict[str, Any]]] = []

    def leaf(self, index: int) -> tuple[str, dict[str, Any], str]:
        choices = list(leaves(self.model, self.prefix))
        return choices[index % len(choices)]

    @initialize(document=DOCUMENTS)
    def create(self, document):
        self.store(document, "PUT")

    @rule(document=DOCUMENTS, method=st.sampled_from(METHODS))
    def store(self, document, method):
        self.model = copy.deepcopy(document)
        self.site.store(self.prefix, self.model, method)

    @rule(method=st.sampled_from(METHODS))
    def reverse(self, method):
        self.store(dict(reversed(self.model.items())), method)

    @rule(patch=DOCUMENTS)
    def patch(self, patch):
        if result := merge_patch(self.model, copy.deepcopy(patch)):
            self.site.rest("PATCH", f"/v1/config?prefix={self.prefix}", patch)
            self.model = result

    @rule(index=INDEXES, with_cli=st.booleans())
    def put(self, index, with_cli):
        key, mapping, name = self.leaf(index)
        text, mapping[name] = copy.deepcopy(PUTS[type(mapping[name])])
        if with_cli:
            self.site.cli("put", "--", key, text)
        else:
            self.db.put(key, text)

    @rule(index=INDEXES)
    def delete(self, index):
        key, mapping, name = self.leaf(index)
        if len(mapping) > 1:
            self.db.delete(key)
            del mapping[name]

    @rule()
    def new_key_is_text_and_comes_last(self):
        self.db.put(f"{self.prefix}A", "1")
        assert self.site.has(self.prefix, self.model | {"A": "1"})
        self.db.delete(f"{self.prefix}A")

    @rule(index=INDEXES)
    def delete_and_restore(self, index):
        key = self.leaf(index)[0]
        self.db.delete(key)
        self.site.cli("history", f"--restore={self.past[-1][0]}", key)
        # Deleting the only key has marked the layer as empty.
        self.db.delete(self.prefix)

    @rule()
    def rename(self):
        """Move the keys with their hints, as the console does."""
        old, operations = self.prefix, []
        self.move()
        for each in self.site.rest("GET", f"/v1/state/{old}")["keys"]:
            key, version = each["key"].replace(old, self.prefix), each["past"]
            operations.append({"put": key, "value": version["value"], "hint": version["hint"]})
            operations.append({"delete": each["key"]})
        self.site.rest("POST", "/v1/txn", {"then": operations})

    @rule(index=INDEXES, compacts=st.booleans(), with_cli=st.booleans())
    def revert(self, index, compacts, with_cli):
        revision, self.model = copy.deepcopy(self.past[index % len(self.past)])
        if compacts:
            self.site.cli("compaction", self.db.put("tick", ""))
        if with_cli:
            self.site.cli("revert", f"--prefix={self.prefix}", f"--to={revision}")
        else:
            self.site.rest("POST", f"/v1/revert/{self.prefix}?revision={revision}")

    @rule(suffix=st.sampled_from(["", ".yaml"]))
    def export_and_apply(self, suffix):
        location = self.site.directory / (self.site.new_name() + suffix)
        self.site.cli("export", self.prefix, location)
        self.site.cli("diff", location)
        self.move()
        self.site.cli("apply", "-y", f"--prefix={self.prefix}", location)

    @invariant()
    def matches_the_model(self):
        assert self.site.has(self.prefix, self.model)
        items = self.db.items(self.prefix)
        assert {item.key for item in items} == {key for key, *_ in leaves(self.model, self.prefix)}
        self.past.append((items.revision, copy.deepcopy(self.model)))

    def teardown(self):
        if self.past:
            self.finished[self.prefix] = self.past[-1][1]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with closing(Cluster(directory := tmp_path_factory.mktemp("documents"))) as cluster:
        cluster.start()
        yield Site(cluster, directory)


def test_document_equals_the_model_and_survives_a_backup(site: Site, tmp_path: Path) -> None:
    site.rest("PUT", "/v1/policies/config/", {"keep_versions": 1000})
    finished: dict[str, Any] = {}
    with site.cluster.client(60) as client:
        run_state_machine_as_test(
            lambda: Documents(site, Store(client.transport), finished),  # type: ignore[arg-type]
            settings=settings(
                max_examples=15,
                stateful_step_count=20,
                deadline=None,
                suppress_health_check=list(HealthCheck),
            ),
        )
    site.cli("snapshot", "save", backup := tmp_path / "backup")
    with closing(Cluster(tmp_path / "restored", size=1)) as restored:
        assert restore(backup, restored, 0)[0] == 0
        restored.start()
        copied = Site(restored, tmp_path)
        assert all(copied.has(prefix, model) for prefix, model in finished.items())


def test_largest_document_is_one_revision_by_every_method(site: Site) -> None:
    def document(name: str, count: int = DOCUMENT_LEAVES_MAX) -> dict[str, int]:
        return {f"{name}{number}": number for number in range(count, 0, -1)}

    def revision() -> int:
        listing = site.rest("GET", "/v1/kv/large/?prefix&keys_only&limit=10000")
        (only,) = {each["mod_revision"] for each in listing["kvs"]}
        return int(only)

    revisions = []
    for name, method in zip("abcde", METHODS, strict=True):
        site.store("large/", document(name), method)
        assert site.has("large/", document(name))
        revisions.append(revision())
    site.rest("POST", f"/v1/revert/large/?revision={revisions[0]}")
    assert (revision(), site.has("large/", document("a"))) == (revisions[-1] + 1, True)
    with pytest.raises(AssertionError, match=r"413.*5,000 leaves"):
        site.store("large/", document("a", DOCUMENT_LEAVES_MAX + 1), "PUT")
