"""Each log record is one line, which logged input cannot forge."""

import io
import json
import logging

from kvstore.cli.common import logs
from kvstore.member.config.server import settings
from kvstore.shared.runtime.log_levels import LEVELS


def test_text_record_is_always_one_line(root):
    stream = io.StringIO()
    logs.set_up("info", "text", stream)
    logging.getLogger("kvstore.x").warning("key %s", "a\n2026 error forged: \x1b[31m\x9b")
    logging.getLogger("kvstore.x").debug("unheard")
    (line,) = stream.getvalue().splitlines()
    assert line.endswith("Z warn kvstore.x: key a\\x0a2026 error forged: \\x1b[31m\\x9b")


def test_json_is_one_object_per_line(root):
    stream = io.StringIO()
    logs.set_up("debug", "json", stream)
    try:
        int("why")
    except ValueError:
        logging.getLogger("kvstore.x").exception("file %s", "\udcff\n")
    (line,) = stream.getvalue().splitlines()
    entry = json.loads(line)
    assert entry["level"] == "error"
    assert entry["logger"] == "kvstore.x"
    assert entry["msg"] == "file \\udcff\n"
    assert entry["stack"].endswith("'why'")


def test_text_traceback_is_indented(root):
    stream = io.StringIO()
    logs.set_up("info", "text", stream)
    try:
        int("why")
    except ValueError:
        logging.getLogger("kvstore.x").exception("what")
    first, *rest = stream.getvalue().splitlines()
    assert first.endswith(" error kvstore.x: what")
    assert all(line.startswith("    ") for line in rest)


def test_every_configurable_level_is_known(root):
    assert set(LEVELS) == set(settings()["log-level"].choices)
