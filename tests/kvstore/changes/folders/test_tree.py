"""Keys round-trip through files, and an export changes only its own files."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.changes.folders.tree import SETTINGS, files_of, read_tree
from kvstore.documents.parsing.key_file import Document, write_document
from kvstore.errors import ConfigError
from kvstore.tools.gitops.export_plan import ExportPlan, plan_export
from tests.kvstore.changes.folders.keys import KEYS, NASTY, VALUES

DOCUMENTS = st.builds(
    Document,
    st.binary(max_size=3),
    st.dictionaries(KEYS, VALUES, max_size=6),
    st.booleans(),
    hints=st.dictionaries(KEYS, st.sampled_from(["number:G", ":k:0:dotted"]), max_size=2),
)


def config(**values: bytes) -> Document:
    return Document(b"config/", {name.encode(): value for name, value in values.items()})


def after(existing: dict[str, bytes], plan: ExportPlan) -> dict[str, bytes]:
    """Return the files after carrying out a plan in order."""
    files = dict(existing)
    for path in plan.removed:
        del files[path]
    files |= plan.written
    folders = {path[:location] for path in files for location, c in enumerate(path) if c == "/"}
    assert not folders & files.keys(), "a file is where a folder has to be"
    return files


@given(DOCUMENTS)
def test_all_keys_and_values_round_trip(document):
    assert read_tree(files_of(document), "x") == document


def test_awkward_keys_round_trip():
    document = Document(b"", {key: key for key in NASTY})
    assert read_tree(files_of(document), "x") == document


def test_files_hold_values_verbatim_and_names_mark_exact_ones():
    values = {b"port": b"8080", b"motd": b"a\nb\n", b"line": b"x\n", b"dos": b"a\r\nb\r\n"}
    files = files_of(Document(b"config/", values))
    assert files.pop(SETTINGS).decode().endswith("\nprefix: config/\n")
    assert files == {
        "port": b"8080", "motd": b"a\nb\n", "line%exact": b"x\n", "dos%exact": b"a\r\nb\r\n",
    }  # fmt: skip


def test_trailing_newline_and_crlf_do_not_change_a_value():
    files = files_of(config(port=b"8080", motd=b"a\nb\n"))
    saved = files | {"port": b"8081\n", "motd": b"a\r\nb\r\n"}
    assert read_tree(saved, "x").values == {b"port": b"8081", b"motd": b"a\nb\n"}
    exact = files_of(config(port=b"8080")._replace(is_exact=True)) | {"port": b"8081\n"}
    assert read_tree(exact, "x").values == {b"port": b"8081\n"}


def test_all_invalid_files_are_named_with_the_fix():
    files = files_of(config(a=b"1")) | {"100%": b"", "%61": b"2", "\x1b%": b"", "b": b"\xfc"}
    with pytest.raises(ConfigError) as error:
        read_tree(files, "DIR")
    assert str(error.value).splitlines() == [
        "DIR/100%: invalid escape '%': write a percent sign in a key as %25",
        "DIR: %61 and a are the same key: remove one of them",
        "DIR/%1B%: invalid escape '%': write a percent sign in a key as %25",
        "DIR/b: it is text in another encoding: line 1 is not UTF-8 (byte 0xfc); save the file "
        "as UTF-8, or name it b%exact if these bytes are the value",
    ]
    with pytest.raises(ConfigError, match=r"and 5 more$"):
        read_tree(files_of(config()) | {f"{number}%": b"" for number in range(25)}, "DIR")
    with pytest.raises(ConfigError, match="create it with 'kvstore export PREFIX DIR'"):
        read_tree({"a": b""}, "DIR")


@given(DOCUMENTS, DOCUMENTS)
def test_second_export_with_prune_matches_the_store(first, second):
    second = second._replace(prefix=first.prefix, has_masks=first.has_masks)
    existing = files_of(first)
    plan = plan_export(existing, "x", second, prune=True)
    expected = second._replace(is_exact=first.is_exact or second.is_exact)
    assert after(existing, plan) == files_of(expected)
    assert list(plan.kept) == []


@given(DOCUMENTS, DOCUMENTS)
def test_without_prune_other_keys_are_unchanged(first, second):
    second = second._replace(prefix=first.prefix, is_exact=first.is_exact)
    existing = files_of(first)
    plan = plan_export(existing, "x", second, prune=False)
    assert read_tree(after(existing, plan), "x").values == {**first.values, **second.values}
    assert len(plan.kept) == len(first.values.keys() - second.values.keys())


def test_an_export_writes_only_what_has_changed():
    existing = files_of(config(a=b"1", b=b"2", gone=b"3"))
    plan = plan_export(existing, "x", config(a=b"1", b=b"4"), prune=False)
    assert plan == ExportPlan([], {"b": b"4"}, ["gone"], is_new=False)
    assert plan_export(existing, "x", config(a=b"1", b=b"2"), prune=True).removed == ["gone"]


def test_preexisting_files_are_never_overwritten_or_pruned():
    existing = {"README.md": b"mine", "port": b"8080"}
    plan = plan_export(existing, "x", config(port=b"8080"), prune=True)
    assert (plan.removed, plan.kept, plan.is_new) == ([], ["README.md"], True)
    with pytest.raises(ConfigError, match=r"would be overwritten \(port\)"):
        plan_export(existing, "x", config(port=b"1"), prune=False)
    with pytest.raises(ConfigError, match=r"would be overwritten \(port\)"):
        plan_export(existing, "x", Document(b"", {b"port/a": b"1"}), prune=False)


def test_a_folder_belongs_to_one_prefix():
    with pytest.raises(ConfigError, match="x holds the prefix 'config/'"):
        plan_export(files_of(config()), "x", Document(b"other/", {}), prune=False)


def test_kept_file_moves_aside_for_a_folder():
    existing = files_of(config(a=b"old")) | {"b%exact": b"\n"}
    plan = plan_export(
        existing, "x", Document(b"config/", {b"a/b": b"1", b"b/c": b"2"}), prune=False
    )
    assert after(existing, plan) == {
        SETTINGS: write_document(config()), "a/%value": b"old", "a/b": b"1", "b%exact": b"\n",
        "b/c": b"2",
    }  # fmt: skip
