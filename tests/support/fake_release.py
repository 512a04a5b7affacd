"""A Helm release without an API server."""

import base64
import json
import shutil
from pathlib import Path
from typing import Any, Final

from tests.support import chart

FAKE_LOOKUP: Final = """
{{- define "kvstore.lookup" -}}
{{- (first .).Files.Get "live.json" | fromJson | dig (index . 2) (last .) (dict) | toJson -}}
{{- end -}}
"""


class FakeRelease:
    """A release whose objects are kept in a file inside a copy of the chart."""

    def __init__(self, directory: Path) -> None:
        self.others: list[dict[str, Any]] = []
        self.hooks: list[dict[str, Any]] = []
        self._objects: list[dict[str, Any]] = []
        self._generation = 0
        self._chart = shutil.copytree(chart.CHART, directory / "chart")
        (self._chart / "templates" / "_lookup.tpl").write_text(FAKE_LOOKUP)

    def install(self, settings: str) -> None:
        self._apply(settings)

    def upgrade(self, settings: str) -> None:
        self._apply(settings, "--is-upgrade")

    def objects(self) -> list[dict[str, Any]]:
        return self._objects

    def _apply(self, settings: str, *flags: str) -> None:
        live: dict[str, dict[str, Any]] = {}
        for each in self._objects + self.others:
            of_kind = live.setdefault(each["kind"], {"": {"items": []}})
            of_kind[each["metadata"]["name"]] = each
            of_kind[""]["items"].append(each)
        (self._chart / "live.json").write_text(json.dumps(live))
        command = [self._chart if it == str(chart.CHART) else it for it in chart.TEMPLATE]
        rendered = chart.resources_of(chart.helm(*command, "--set", settings, *flags))
        self._generation += 1
        self._objects, self.hooks = [], []
        for each in rendered:
            each["metadata"]["generation"] = self._generation
            if each["kind"] == "Secret":
                each["data"] = {key: encode(it) for key, it in each.pop("stringData").items()}
            is_hook = "helm.sh/hook" in each["metadata"].get("annotations", {})
            (self.hooks if is_hook else self._objects).append(each)


def encode(text: str) -> str:
    """Encode the value of a Secret."""
    return base64.b64encode(text.encode()).decode()
