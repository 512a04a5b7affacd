"""Random policy changes, uploads, prunes and reverts neither lose nor show a secret.

A step may lose a secret only if it names it, and show one only if it is forced.
"""

import json
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any

from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from tests.rules.changes.site import RejectedError, Site

NAMES = ("db/host", "db/pin", "token")
FOLDERS = ("", "db/")
PLACEHOLDERS: tuple[object, ...] = ("********", "", None, [], {})
ABSENT, REAL = "absent", "real"
POLICY_COMMANDS = (
    "set {} --secret",
    "set {} --no-secret",
    "set {} --quota 1MB",
    "set {} --keep-history 5",
    "delete {}",
)

PREFIXES = st.sampled_from((*FOLDERS, "db/pin", "token"))
CONTENTS = st.fixed_dictionaries(
    dict.fromkeys(NAMES, st.sampled_from((ABSENT, REAL)) | st.sampled_from(PLACEHOLDERS))
)
WAYS = st.sampled_from(("upload", "apply", "patch", "properties"))
STEPS = st.one_of(
    st.tuples(st.just("change_policy"), st.sampled_from(POLICY_COMMANDS), PREFIXES, st.booleans()),
    st.tuples(st.just("write"), WAYS, st.sampled_from(FOLDERS), CONTENTS),
    st.tuples(st.just("revert"), st.sampled_from(FOLDERS), st.integers(0, 20)),
    st.tuples(st.just("rotate"), st.sampled_from(NAMES)),
)


class History:
    """One top-level folder, and a model of which of its values are secret.

    Attributes:
        masked: The prefixes that were made secret, and not turned off by name.
        owners: The key of each real value that was ever stored. Each value is unique.
        hidden: The values that must not be shown.
    """

    def __init__(self, site: Site, top: str) -> None:
        self.site, self.top = site, top
        self.masked: set[str] = set()
        self.owners: dict[str, str] = {}
        self.hidden: set[str] = set()
        self.revisions: list[int] = []
        self._numbers = count()
        for name in NAMES:
            self.rotate(name)

    def stored(self) -> dict[str, str]:
        return {item.key: item.text for item in self.site.db.items(self.top)}

    def is_masked(self, key: str, longer_than: str = "") -> bool:
        return any(key.startswith(it) and len(it) > len(longer_than) for it in self.masked)

    def new_value(self) -> str:
        return f"value-{next(self._numbers)}-end"

    def rotate(self, name: str) -> str:
        self.revisions.append(self.site.db.put(self.top + name, self.new_value(), force=True))
        return ""

    def change_policy(self, command: str, name: str, force: bool) -> str:
        prefix = self.top + name
        output = self.site.cli(f"policy {command.format(prefix)} {'--force' * force}")
        if "--secret" in command:
            self.masked.add(prefix)
        elif "--no-secret" in command or "delete" in command:
            self.masked.discard(prefix)
            if force:
                self.hidden = {it for it in self.hidden if self.is_masked(self.owners[it])}
        return output

    def write(self, way: str, folder: str, contents: dict[str, object]) -> str:
        prefix, before = self.top + folder, self.stored()
        values = {
            name.removeprefix(folder): self.new_value() if content == REAL else content
            for name, content in contents.items()
            if content != ABSENT and name.startswith(folder)
        }
        output = self._send(way, prefix, values)
        named = {
            prefix + name
            for name, value in values.items()
            if value not in PLACEHOLDERS or (way == "patch" and value is None)
        }
        self._check_kept(prefix, before, named)
        # The new value of a stored secret is secret, in whichever key it has ended up.
        rotated = (key for key in named if key in before and self.is_masked(key))
        self.hidden.update(self._record().keys() & {values[key[len(prefix) :]] for key in rotated})
        return output

    def _send(self, way: str, prefix: str, values: dict[str, object]) -> str:
        target = f"/v1/config?prefix={prefix}"
        document: dict[str, Any] = {}
        for name, value in values.items():
            parent, _, last = name.rpartition("/")
            (document.setdefault(parent, {}) if parent else document)[last] = value
        if way == "apply":
            Path("file.json").write_text(json.dumps(document))
            return self.site.cli(f"apply -y --prune --prefix {prefix} file.json")
        if way == "patch":
            return str(self.site.rest("PATCH", target, document))
        if way == "upload":
            return str(self.site.rest("PUT", f"{target}&prune=true", document))
        text = "".join(f"{name.replace('/', '.')}={it or ''}\n" for name, it in values.items())
        return str(self.site.rest("PUT", f"{target}&prune=true&format=properties", text))

    def revert(self, folder: str, position: int) -> str:
        prefix, before = self.top + folder, self.stored()
        revision = self.revisions[position % len(self.revisions)]
        output = self.site.cli(f"revert --prefix {prefix} --to {revision}")
        self._check_kept(prefix, before, set())
        return output

    def _check_kept(self, prefix: str, before: dict[str, str], named: set[str]) -> None:
        after = self.stored()
        for key, value in before.items():
            if value in self.owners and key not in named and self.is_masked(key, prefix):
                assert after.get(key) == value, f"{key} was lost"

    def _record(self) -> dict[str, str]:
        for key, value in self.stored().items():
            if value.startswith("value-"):
                self.owners[value] = key
        return self.owners

    def step(self, name: str, *arguments: object) -> None:
        """Perform a step, and look for the hidden values wherever values are shown."""
        before = self.stored()
        try:
            shown = getattr(self, name)(*arguments)
        except RejectedError as error:
            shown = str(error)
            assert self.stored() == before
        self.hidden.update(it for it, key in self._record().items() if self.is_masked(key))
        self.revisions.append(self.site.db.revisions().current.revision)
        targets = [f"/v1/kv/{key}?history" for key in set(self.owners.values())]
        targets.append(f"/v1/state/{self.top}")
        shown += str([self.site.rest("GET", target) for target in sorted(targets)])
        for command in (f"search value {self.top}", f"export {self.top} -"):
            # Each fails if it finds nothing.
            with suppress(RejectedError):
                shown += self.site.cli(command)
        assert not [value for value in self.hidden if value in shown]


def test_no_secret_is_lost_or_shown(site):
    tops = (f"app{number}/" for number in count())

    # Shrinking takes minutes, and the steps are few.
    @settings(
        max_examples=40,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(st.sets(PREFIXES, min_size=1, max_size=2), st.lists(STEPS, min_size=4, max_size=10))
    def check(secret_prefixes, steps):
        history = History(site, next(tops))
        for prefix in sorted(secret_prefixes):
            history.step("change_policy", POLICY_COMMANDS[0], prefix, False)
        assert history.hidden
        for step in steps:
            history.step(*step)

    check()
