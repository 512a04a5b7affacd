"""A prefix to which write plans are applied, and a reference for JSON Merge Patch."""

import json
from typing import Any

from hypothesis import strategies as st

from kvstore.changes.draft import Draft
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.changes.sources.document import plan_write
from kvstore.client import Item
from kvstore.documents.building import DocumentShape, assemble
from kvstore.documents.editing.body import parse_body
from kvstore.documents.editing.stored import document_keys, stored_text, stored_tree
from kvstore.documents.layers import Layer
from kvstore.documents.output import encode_document
from kvstore.documents.planning.listing import Listing
from kvstore.types import ChangeRequest, DocumentSource

PREFIX = b"p/"
NAMES = st.sampled_from(["c", "a", "b", "x.io/y", "/api/", "no", "f.json"])
LEAVES = st.sampled_from([1, 2.5, True, None, "", "1", "true", "text", "a: b", "ü\n", [], [1, "1"]])
DOCUMENTS = st.dictionaries(
    NAMES,
    st.recursive(LEAVES, lambda inner: st.dictionaries(NAMES, inner, max_size=3), max_leaves=5),
    min_size=1,
    max_size=4,
)


def merge_patch(target: Any, patch: Any) -> Any:
    """The reference for RFC 7396."""
    if not isinstance(patch, dict):
        return patch
    old = target if isinstance(target, dict) else {}
    merged = old | {name: merge_patch(old.get(name), value) for name, value in patch.items()}
    return {name: value for name, value in merged.items() if patch.get(name, 0) is not None}


class Prefix:
    """The keys of a prefix, to which plans are applied."""

    def __init__(self, values: dict[str, str] | None = None) -> None:
        self.values = {PREFIX + k.encode(): v.encode() for k, v in (values or {}).items()}
        self.hints: dict[bytes, str] = {}

    def listing(self) -> Listing:
        items = {key: Item(key, value, 1, 1, 1) for key, value in self.values.items()}
        return Listing(1, items, (), {key: hint for key, hint in self.hints.items() if hint})

    def text(self, name: str = "json") -> str:
        tree = stored_tree(PREFIX, document_keys(PREFIX, self.listing()))
        return stored_text(PREFIX, tree, Policies(), name).decode()

    def merged(self, name: str, *earlier: Layer) -> str:
        """Return the merged document."""
        values = {key.removeprefix(PREFIX): value for key, value in self.values.items()}
        hints = {key.removeprefix(PREFIX): hint for key, hint in self.hints.items() if hint}
        layers = [*earlier, Layer.of(PREFIX, values, hints)]
        document = assemble(layers, DocumentShape.of(), name, lambda: None)
        return encode_document(document, name).decode()

    def equals(self, document: Any) -> bool:
        return json.dumps(json.loads(self.text())) == json.dumps(document)

    def plan(
        self, data: bytes, name: str, policies: Policies | None = None, **options: Any
    ) -> Draft:
        source = DocumentSource(data, name, **options)
        state = self.listing(), policies or Policies(), PrefixActivity()
        body = parse_body(data, name, source.profile)
        return plan_write(ChangeRequest(PREFIX, source, prune=True), body, *state, lambda _: False)

    def write(self, document: Any, name: str = "json", **options: Any) -> list[str]:
        data = (document if isinstance(document, str) else json.dumps(document)).encode()
        plan = self.plan(data, name, **options).plan
        for key, _, value, hint, _ in plan.changes:
            if value is None:
                del self.values[key]
                self.hints[key] = ""
            else:
                self.values[key] = value
                self.hints |= {} if hint is None else {key: hint}
        return [f"{each.kind} {each.key.removeprefix(PREFIX).decode()}" for each in plan.changes]
