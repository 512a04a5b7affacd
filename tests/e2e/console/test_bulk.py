"""Tests for bulk export, import, copy, rename and delete."""

import gzip
import io
import tarfile
import zipfile
from pathlib import Path

import pytest
from playwright.sync_api import FilePayload, Locator, Page, expect

from kvstore.changes.folders.tree import SETTINGS, files_of, is_key_file, read_tree
from kvstore.client import Store, op
from kvstore.documents.parsing.key_file import Document, read_document, write_document
from kvstore.member.console.paths import FILE_BYTES_MAX
from kvstore.tools.gitops.baseline import new_stamp
from tests.e2e.cluster import Cluster
from tests.e2e.console.bulk import LONG_MS, choose_file, confirm_action, export_as, values

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PRUNE = "Delete other keys under this prefix"
MARKUP = "<img src=x onerror=alert(1)>"
LARGE = b"x" * 5_000
"""A few hundred of these do not fit in one revision."""
UNUSUAL = {
    b"plain": b"value",
    b"db/port": b"5432",
    b"db": b"a key and a folder",
    MARKUP.encode(): MARKUP.encode(),
    b"a/../b": b"dots",
    b".hidden": b"on",
    b"/slash//es/": b"x",
    b"\xff\xfe": b"\x00\x01\xff",
    b"README": b"one",
    b"readme": b"two",
    b"con.txt": b"1.10",
    b"e\xcc\x81": "é ü 😀\n".encode(),
    b"lines": b"a: 1\n# b\n\n\tc  \n",
    b"no end": b"one\ntwo",
    b"many ends": b"one\n\n\n",
    b"windows": b"one\r\ntwo\r\n",
    b"mark": b"\xef\xbb\xbfone",
    b"long/" + b"x" * 300: b"too long for a file",
    b"empty": b"",
    b"pointer": b"version https://git-lfs.github.com/spec/v1\nsize 1\n",
    b"control": b"\x1b[31mred\x07",
    b"quotes": b"'\"\\ `$x`: #",
    b" spaces ": b"  spaces  ",
    b"": b"the prefix itself",
}


def open_action(page: Page, action: str, prefix: str = "bulk/", more: str = "") -> None:
    page.goto(f"{page.url.partition('#')[0]}#/bulk/{prefix}?do={action}{more}")


def plan(page: Page) -> Locator:
    return page.get_by_role("list", name="Planned changes").get_by_role("listitem")


def put_all(db: Store, prefix: str, entries: dict[bytes, bytes]) -> None:
    db.txn(then=[op.put(prefix.encode() + key, value) for key, value in entries.items()])


def test_delete_previews_keys_and_requires_typing_the_prefix(page: Page, db: Store) -> None:
    put_all(db, "bulk/", {b"%02d" % number: b"x" for number in range(20)})
    db.put("bulk", "not below")
    open_action(page, "delete")
    expect(plan(page)).to_have_count(20)
    page.get_by_role("button", name="Delete 20 keys…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name="Delete 20 keys").click()
    expect(dialog).to_be_visible()
    dialog.get_by_label("To confirm").fill("bulk/")
    dialog.get_by_role("button", name="Delete 20 keys").click()
    expect(page.get_by_text("Done: 20 keys (20 deleted)")).to_be_visible()
    assert values(db, "bulk/") == {}
    assert db.delete("bulk")


def test_delete_spares_deselected_and_newly_written_keys(page: Page, db: Store) -> None:
    put_all(db, "bulk/", {b"a": b"1", b"b": b"1", b"c": b"1"})
    open_action(page, "delete")
    page.get_by_role("checkbox", name="Select bulk/a").uncheck()
    confirm_action(page, "Delete 2 keys")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    put_all(db, "bulk/", {b"b": b"1"})
    page.get_by_role("link", name="Export", exact=True).click()
    expect(page.get_by_label("Format")).to_be_visible()
    open_action(page, "delete")
    expect(plan(page)).to_have_count(2)
    db.put("bulk/new", "written since")
    confirm_action(page, "Delete 2 keys")
    expect(page.get_by_text("Nothing was deleted: a key changed after the preview")).to_be_visible()
    assert len(values(db, "bulk/")) == 3


def test_actions_are_unavailable_while_the_field_shows_another_prefix(
    page: Page, db: Store
) -> None:
    put_all(db, "bulk/", {b"old/a": b"1", b"shop/a": b"1"})
    field = page.get_by_label("Prefix", exact=True)
    for action, text in (("import", "Choose files"), ("delete", "Delete 2 keys…")):
        open_action(page, action)
        expect(page.get_by_text(text)).to_be_visible()
        field.fill("bulk/old/")
        expect(page.get_by_text(text)).to_be_hidden()
        page.get_by_role("button", name="Undo").click()
        expect(page.get_by_text(text)).to_be_visible()
    field.fill("bulk/old/")
    field.press("Enter")
    confirm_action(page, "Delete 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/") == {b"shop/a": b"1"}


def test_copy_previews_overwrites(page: Page, db: Store) -> None:
    put_all(db, "bulk/", {b"a": b"1", MARKUP.encode(): MARKUP.encode(), b"\xff": b"\x00"})
    db.put("copy/a", "old")
    open_action(page, "copy")
    page.get_by_label("Target prefix").fill("copy/")
    page.get_by_role("button", name="Preview").click()
    expect(page.get_by_text("1 key skipped because the new name exists")).to_be_visible()
    expect(plan(page)).to_have_count(2)
    page.get_by_label("Overwrite existing keys").check()
    page.get_by_role("button", name="Preview").click()
    expect(page.get_by_text("Preview: 2 new, 1 overwritten.")).to_be_visible()
    confirm_action(page, "Copy 3 keys")
    expect(page.get_by_text("Done: 3 keys")).to_be_visible()
    assert values(db, "copy/") == values(db, "bulk/")


def test_rename_is_atomic_and_keeps_leases(page: Page, db: Store, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        lease = client.lease_grant(600).ID
        client.put("bulk/leased", "x", lease=lease)
        db.put("bulk/b", "y")
        open_action(page, "rename", more="&to=copy%2F")
        confirm_action(page, "Rename 2 keys")
        expect(page.get_by_text("Done: 2 keys")).to_be_visible()
        assert values(db, "bulk/") == {}
        items = list(db.items("copy/"))
        assert [item.key for item in items] == ["copy/b", "copy/leased"]
        assert items[0].revision == items[1].revision
        assert items[1].lease == lease
        client.lease_revoke(lease)


def test_prefix_deletion_takes_neither_a_neighbor_nor_the_whole_store(
    page: Page, db: Store
) -> None:
    put_all(db, "bulk/", {b"shop/a": b"1", b"shop-admin/a": b"1"})
    open_action(page, "delete", prefix="bulk/shop")
    page.get_by_role("button", name="Delete 2 keys…").click()
    expect(page.get_by_role("alert")).to_contain_text("bulk/shop/")
    expect(page.get_by_role("dialog").get_by_role("button").first).to_be_disabled()
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("checkbox", name="Select bulk/shop-admin/a").uncheck()
    confirm_action(page, "Delete 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/") == {b"shop-admin/a": b"1"}

    db.put("bulk/shop/a", "1")
    page.reload()
    page.get_by_role("button", name="Delete 2 keys…").click()
    page.get_by_role("checkbox", name="Force this change").check()
    page.get_by_role("dialog").get_by_role("button", name="Delete 2 keys").click()
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    assert values(db, "bulk/") == {}

    db.put("bulk/a", "1")
    open_action(page, "delete", prefix="")
    expect(page.get_by_role("alert")).to_contain_text("The prefix is empty")
    page.get_by_role("link", name="select all keys").click()
    page.get_by_role("button", name="Delete").click()
    expect(page.get_by_role("dialog")).to_contain_text("To confirm, type all keys")


def test_copy_beyond_one_revision_needs_a_selection(page: Page, db: Store) -> None:
    for start in range(0, 400, 100):
        put_all(db, "bulk/", {b"%03d" % number: LARGE for number in range(start, start + 100)})
    open_action(page, "copy", more="&to=copy%2F")
    page.get_by_role("button", name="Copy 400 keys…").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("do not fit in one revision")
    expect(dialog.get_by_role("button", name="Copy 400 keys")).to_be_disabled()
    dialog.get_by_role("button", name="Cancel").click()
    page.get_by_label("Filter keys").fill("copy/3")
    page.get_by_role("button", name="Deselect all").click()
    confirm_action(page, "Copy 300 keys")
    expect(page.get_by_text("Done: 300 keys")).to_be_visible(timeout=LONG_MS)
    assert len(values(db, "copy/")) == 300


def test_change_that_breaks_a_reader_needs_force(page: Page, db: Store) -> None:
    db.put("bulk/read/db/port", "1")
    db.put("service-definitions/bulk", '{"layers": ["bulk/read/"]}')
    open_action(page, "import", prefix="bulk/read/")
    choose_file(page, "keys.yaml", b"prefix: bulk/read/\nkeys:\n  db: scalar\n")
    page.get_by_role("button", name="Import 1 key…").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("This change is rejected")
    expect(dialog.get_by_role("button", name="Import 1 key")).to_be_disabled()
    dialog.get_by_label("Force this change").check()
    dialog.get_by_role("button", name="Import 1 key").click()
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/read/") == {b"db": b"scalar", b"db/port": b"1"}


def without_stamp(export: bytes) -> bytes:
    text, stamp, _ = export.partition(b"# stamp keys ")
    assert stamp
    return text


def test_exports_match_the_cli(page: Page, db: Store) -> None:
    put_all(db, "bulk/", UNUSUAL)
    document = Document(b"bulk/", UNUSUAL)
    open_action(page, "export")
    assert without_stamp(export_as(page, "yaml")) == write_document(document)
    with zipfile.ZipFile(io.BytesIO(export_as(page, "zip"))) as archive:
        assert archive.testzip() is None
        zipped = {name: archive.read(name) for name in archive.namelist()}
    with tarfile.open(fileobj=io.BytesIO(export_as(page, "tar"))) as archive_of_tar:
        tarred = {
            member.name: file.read()
            for member in archive_of_tar
            if (file := archive_of_tar.extractfile(member))
        }
    for files in (zipped, tarred):
        files[SETTINGS] = without_stamp(files[SETTINGS])
    assert zipped == tarred
    assert zipped.pop(".gitattributes")
    assert zipped == files_of(document)
    page.get_by_label("Format").select_option("json")
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text("Cannot export as JSON")).to_be_visible()


def test_cli_reads_json_export(page: Page, db: Store) -> None:
    entries = {key: value for key, value in UNUSUAL.items() if b"\xff" not in key + value}
    put_all(db, "bulk/", entries)
    open_action(page, "export")
    assert read_document(export_as(page, "json"), "x.json").values == entries


@pytest.mark.parametrize("form", ["yaml", "zip", "tar"])
def test_export_round_trips(page: Page, db: Store, form: str, tmp_path: Path) -> None:
    put_all(db, "bulk/", UNUSUAL)
    open_action(page, "export")
    file = tmp_path / f"keys.{form}"
    file.write_bytes(export_as(page, form))
    db.delete_prefix("bulk/")
    put_all(db, "bulk/", {b"plain": b"changed", b"db/port": b"5432", b"other": b"stays"})
    open_action(page, "import")
    page.get_by_label("Choose files").set_input_files(file)
    expect(page.get_by_text("1 key is unchanged.")).to_be_visible()
    page.get_by_role("button", name=f"Import {len(UNUSUAL) - 1} keys…").click()
    page.get_by_label("Force this change").check()
    page.get_by_role("dialog").get_by_role("button").first.click()
    expect(page.get_by_text(f"Done: {len(UNUSUAL) - 1} keys")).to_be_visible()
    assert values(db, "bulk/") == {**UNUSUAL, b"other": b"stays"}


def test_import_targets_the_open_prefix_by_default(page: Page, db: Store) -> None:
    open_action(page, "import", prefix="copy/")
    text = b"prefix: bulk/\nkeys:\n  a: 1\n"
    file = FilePayload(name="keys.yaml", mimeType="application/yaml", buffer=text)
    page.get_by_label("Choose files").set_input_files(file)
    target = page.get_by_label("Target prefix")
    expect(target).to_have_value("copy/")
    expect(page.get_by_text("The file was exported from bulk/")).to_be_visible()
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert (values(db, "copy/"), values(db, "bulk/")) == ({b"a": b"1"}, {})
    page.get_by_role("button", name="Import to bulk/").click()
    expect(target).to_have_value("bulk/")
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/") == {b"a": b"1"}


def test_import_normalizes_text_files(page: Page, db: Store, tmp_path: Path) -> None:
    folder = tmp_path / "config"
    (folder / "db").mkdir(parents=True)
    (folder / ".git").mkdir()
    (folder / ".git" / "HEAD").write_text("ref")
    files = {
        "port": b"5432\n",
        "db/host": "\ufeffdb1\r\n".encode("utf-16-le"),
        "lines": b"a\r\nb\r\n",
        "port~": b"a backup of an editor",
        "exact%exact": b"one\n",
    }
    for name, content in files.items():
        (folder / name).write_bytes(content)
    open_action(page, "import")
    page.get_by_label("Choose a folder").set_input_files(folder)
    confirm_action(page, "Import 4 keys")
    expect(page.get_by_text("Done: 4 keys")).to_be_visible()
    key_files = {name: data for name, data in files.items() if is_key_file(name)}
    key_files[".kvstore.yaml"] = b"prefix: bulk/"
    assert values(db, "bulk/") == read_tree(key_files, "config").values
    assert values(db, "bulk/")[b"db/host"] == b"db1"

    (tmp_path / "single").mkdir()
    (tmp_path / "single" / "only").write_text("x")
    page.get_by_label("Choose a folder").set_input_files(tmp_path / "single")
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/")[b"only"] == b"x"


def test_import_reports_the_line_of_an_invalid_document(page: Page, db: Store) -> None:
    open_action(page, "import")
    for text, line in (
        ("prefix: bulk/\nkeys:\n  a: [1, 2]\n", 3),
        ("prefix: bulk/\nkeys:\n  a: 1\n  a: 2\n", 4),
        ("keys:\n  a: 1\n", 1),
        ("prefix: bulk/\nkeys:\n\ta: 1\n", 3),
    ):
        choose_file(page, f"{MARKUP}.yaml", text.encode())
        expect(page.get_by_role("alert")).to_contain_text(f"{MARKUP}.yaml, line {line}: ")


def test_yaml_larger_than_one_write_is_exported_and_imported_up_to_a_limit(
    page: Page, db: Store, tmp_path: Path
) -> None:
    large = {b"%d" % number: b"keys:\n" + b"x" * 700_000 for number in range(4)}
    for name, value in large.items():
        db.put(b"bulk/" + name, value)
    open_action(page, "export")
    exported = export_as(page, "yaml")
    assert without_stamp(exported) == write_document(Document(b"bulk/", large))
    db.delete(b"bulk/0")
    open_action(page, "import")
    # Pass paths: Playwright decodes a payload byte by byte in the page, which takes many seconds.
    (tmp_path / "huge.yaml").write_bytes(exported + b"#" * FILE_BYTES_MAX)
    (tmp_path / "keys.yaml").write_bytes(exported)
    page.get_by_label("Choose files").set_input_files(tmp_path / "huge.yaml")
    expect(page.get_by_role("alert")).to_contain_text("exceeds the limit of 32")
    page.get_by_label("Choose files").set_input_files(tmp_path / "keys.yaml")
    expect(page.get_by_role("button", name="Import 1 key")).to_be_visible()


def test_import_may_exceed_one_request(page: Page, db: Store) -> None:
    files = {f"v{number:02}": b"x" * 900_000 for number in range(11)}
    for name, value in files.items():
        db.put(f"bulk/{name}", b"old" if name == "v10" else value)
    open_action(page, "import")
    choose_file(page, "keys.zip", zip_of(files, zipfile.ZIP_DEFLATED))
    expect(page.get_by_text("10 keys are unchanged")).to_be_visible(timeout=LONG_MS)
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/v10") == {b"": files["v10"]}


def zip_of(files: dict[str, bytes], method: int = zipfile.ZIP_STORED) -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", method) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return buffer.getvalue()


def tar_of(files: dict[str, bytes], tar_format: int) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tar_format) as archive:
        for name, content in files.items():
            header = tarfile.TarInfo(name)
            header.size = len(content)
            archive.addfile(header, io.BytesIO(content))
    return buffer.getvalue()


def test_import_reads_archives_from_other_tools(page: Page, db: Store) -> None:
    names = ("5", "__proto__", "é/a b", "long name " * 15 + "x", "d" * 90 + "/" + "f" * 90)
    files = {name: name.encode() for name in names} | {"empty": b""}
    deflated = zip_of(files, zipfile.ZIP_DEFLATED)
    open_action(page, "import")
    for content in (
        deflated,
        # Clear the UTF-8 flag, which macOS does not set.
        deflated.replace(b"\x14\x00\x00\x08\x08\x00", b"\x14\x00\x00\x00\x08\x00"),
        tar_of(files, tarfile.GNU_FORMAT),
        gzip.compress(tar_of(files, tarfile.PAX_FORMAT)),
    ):
        choose_file(page, "keys", content)
        confirm_action(page, "Import 6 keys")
        expect(page.get_by_text("Done: 6 keys")).to_be_visible()
        assert values(db, "bulk/") == {name.encode(): value for name, value in files.items()}
        db.delete_prefix("bulk/")


def test_import_rejects_corrupt_encrypted_and_oversized_archives(page: Page, db: Store) -> None:
    stored = zip_of({"port": b"54321"})
    flags = stored.index(b"PK\x01\x02") + 8
    zeros = bytes(128 * 1024 * 1024 + 1)
    open_action(page, "import")
    for content, message in (
        (stored.replace(b"54321", b"54320"), "port is corrupt"),
        (zip_of({"a": zeros}, zipfile.ZIP_DEFLATED), "too large"),
        (stored[:flags] + b"\x01" + stored[flags + 1 :], "port is encrypted"),
        (gzip.compress(zeros), "too large"),
        (zip_of({"a": b"1"}, zipfile.ZIP_BZIP2), "unsupported compression method"),
    ):
        choose_file(page, "keys", content)
        expect(page.get_by_role("alert")).to_contain_text(message)


def test_import_rejects_malformed_archives(page: Page, db: Store) -> None:
    open_action(page, "import")
    for content in (b"PK\x03\x04 and no more", b"\x1f\x8b and no more"):
        file = FilePayload(name="keys.zip", mimeType="application/zip", buffer=content)
        page.get_by_label("Choose files").set_input_files(file)
        expect(page.get_by_role("alert")).to_contain_text("Cannot import these files")


DROP = """(text) => {
  const transfer = new DataTransfer();
  transfer.items.add(new File([text], "keys.yaml"));
  const drop = new DragEvent("drop", { dataTransfer: transfer, bubbles: true, cancelable: true });
  document.querySelector(".drop").dispatchEvent(drop);
}"""


def test_import_accepts_dropped_files_and_prunes(page: Page, db: Store) -> None:
    put_all(db, "bulk/", {b"a": b"1", b"gone": b"1"})
    open_action(page, "import")
    page.locator(".drop").wait_for()
    page.evaluate(DROP, "prefix: bulk/\nkeys:\n  a: 2\n")
    expect(page.get_by_text("Preview: 1 overwritten.")).to_be_visible()
    page.get_by_label(PRUNE).check()
    page.get_by_role("button", name="Preview").click()
    expect(page.get_by_text("Preview: 1 overwritten, 1 deleted.")).to_be_visible()
    confirm_action(page, "Import 1 key and delete 1 key")
    expect(page.get_by_text("Done: 2 keys (1 overwritten, 1 deleted)")).to_be_visible()
    assert values(db, "bulk/") == {b"a": b"2"}


def test_import_of_a_stamped_export_undoes_later_changes_only_if_forced(
    page: Page, db: Store
) -> None:
    db.put("bulk/a", "1")
    stamp = new_stamp(db, b"bulk/", db.put("bulk/b", "1"), [b"a", b"b"]).comment()
    open_action(page, "import")
    for value in (b"2", b"3"):
        choose_file(page, "bulk.yaml", b"a: '%b'\nb: '1'\n%b" % (value, stamp))
        confirm_action(page, "Import 1 key")
        expect(page.get_by_text("Done: 1 key")).to_be_visible()
        page.reload()
    db.put("bulk/b", "fixed")
    choose_file(page, "bulk.yaml", b"a: '3'\nb: '1'\n" + stamp)
    page.get_by_role("button", name="Import 1 key…").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("bulk/b changed after this file was exported")
    expect(dialog.get_by_role("button", name="Import 1 key")).to_be_disabled()
    dialog.get_by_label("Force this change").check()
    dialog.get_by_role("button", name="Import 1 key").click()
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/") == {b"a": b"3", b"b": b"1"}


def test_leaving_during_a_write_requires_confirmation(page: Page, db: Store) -> None:
    db.put("bulk/a", "1")
    open_action(page, "copy", more="&to=copy%2F")
    page.get_by_role("button", name="Copy 1 key…").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_be_visible()
    page.route("**/ui/change", lambda _: None)
    dialog.get_by_role("button").first.click()
    expect(page.get_by_role("progressbar")).to_be_visible()
    page.get_by_role("link", name="Cluster").click()
    expect(dialog).to_contain_text("The change is still being written")
    dialog.get_by_role("button", name="Leave").click()
    expect(page.get_by_role("heading", name="Members")).to_be_visible()


def choose_folder(page: Page, folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    page.get_by_label("Choose a folder").set_input_files(folder)


def test_prune_is_labeled_and_keeps_the_keys_of_skipped_files(
    page: Page, db: Store, tmp_path: Path
) -> None:
    kept = {b"a": b"1", b".env": b"1", b".d/x": b"1", b"b.bak": b"1"}
    put_all(db, "bulk/", kept | {b"gone%d" % number: b"1" for number in range(11)})
    open_action(page, "import")
    files = {"a": "1", ".env": "2", ".d/x": "2", "b.bak": "2", ".gitignore": "*.log"}
    choose_folder(page, tmp_path, files)
    skipped = page.get_by_role("list", name="Omitted").get_by_role("listitem")
    expect(skipped).to_contain_text(
        [".env (hidden)", "b.bak (backup or system file)", ".d/ (hidden)"]
    )
    expect(page.get_by_text("Git's ignore rules are not applied")).to_be_visible()
    page.get_by_label(PRUNE).check()
    expect(skipped.filter(has_text="not pruning")).to_have_count(3)
    button = page.get_by_role("button", name="Delete 11 keys…")
    expect(button).to_have_class("danger")
    page.get_by_label(PRUNE).uncheck()
    expect(page.get_by_text("Nothing to do.")).to_be_visible()
    page.get_by_label(PRUNE).check()
    confirm_action(page, "Delete 11 keys")
    page.get_by_role("dialog").get_by_label("To confirm").fill("bulk/")
    page.get_by_role("dialog").get_by_role("button", name="Delete 11 keys").click()
    expect(page.get_by_text("Done: 11 keys (11 deleted)")).to_be_visible()
    assert values(db, "bulk/") == kept


def test_prune_is_rejected_without_keys_or_without_the_trailing_slash(
    page: Page, db: Store, tmp_path: Path
) -> None:
    put_all(db, "bulk/", {b"app/port": b"1", b"app-dev/port": b"1"})
    open_action(page, "import")
    choose_folder(page, tmp_path / "hidden", {".a": "1", ".b": "1"})
    expect(page.get_by_text("0 keys in these files")).to_be_visible()
    page.get_by_label(PRUNE).check()
    expect(page.get_by_role("alert")).to_contain_text("no keys to import, and 2 keys would be")

    choose_folder(page, tmp_path / "app", {"port": "2"})
    button = page.get_by_role("button", name="Import 1 key")
    expect(button).to_be_visible()
    page.get_by_label("Target prefix").fill("bulk/app")
    expect(button).to_be_hidden()
    page.get_by_role("button", name="Preview").click()
    expect(page.get_by_text("'bulk/app' has no trailing slash")).to_be_visible()
    expect(plan(page)).to_contain_text(["bulk/appport"])
    page.get_by_label(PRUNE).check()
    expect(page.get_by_role("alert")).to_contain_text("delete bulk/app-dev/port, bulk/app/port:")
    expect(button).to_be_hidden()


def test_import_rejects_placeholders_links_and_truncated_archives(page: Page, db: Store) -> None:
    tarred, zipped = io.BytesIO(), io.BytesIO()
    with tarfile.open(fileobj=tarred, mode="w") as tar:
        for name in ("a", "b"):
            tar.addfile(tarfile.TarInfo(name))
    with zipfile.ZipFile(zipped, "w") as archive:
        link = zipfile.ZipInfo("link")
        link.external_attr = 0o120777 << 16
        archive.writestr(link, "target")
    open_action(page, "import")
    for content, message in (
        (tarred.getvalue()[:512], "truncated"),
        (zipped.getvalue(), "link is a link"),
        (b"version https://git-lfs.github.com/spec/v1\nsize 1\n", "Git LFS pointer"),
        (b"\0GITCRYPT\0abc", "is encrypted"),
    ):
        file = FilePayload(name="keys", mimeType="application/octet-stream", buffer=content)
        page.get_by_label("Choose files").set_input_files(file)
        expect(page.get_by_role("alert")).to_contain_text(message)


def test_prune_keeps_the_keys_of_files_outside_the_exported_folder(
    page: Page, db: Store, tmp_path: Path
) -> None:
    put_all(db, "bulk/", {b"port": b"1", b"gone": b"1"})
    open_action(page, "import")
    choose_folder(page, tmp_path, {"port": "1", "sub/.kvstore.yaml": "prefix: bulk/", "sub/a": "1"})
    page.get_by_label(PRUNE).check()
    confirm_action(page, "Import 1 key and delete 1 key")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    assert values(db, "bulk/") == {b"port": b"1", b"a": b"1"}


def test_prune_keeps_the_keys_of_a_missing_submodule(page: Page, db: Store, tmp_path: Path) -> None:
    put_all(db, "bulk/", {b"absent/a": b"1", b"present/a": b"1", b"present/gone": b"1"})
    modules = '[submodule "a"]\n\tpath = absent\n[submodule "p"]\n\tpath = present\n'
    open_action(page, "import")
    choose_folder(page, tmp_path, {".gitmodules": modules, "present/a": "1"})
    expect(page.get_by_text("absent/ (submodule is not checked out)")).to_be_visible()
    page.get_by_label(PRUNE).check()
    confirm_action(page, "Delete 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/") == {b"absent/a": b"1", b"present/a": b"1"}


def test_invalid_utf16_document_is_not_imported_as_a_value(page: Page, db: Store) -> None:
    open_action(page, "import")
    choose_file(page, "keys.yaml", "prefix: bulk/\nkeys:\n  a: [1]\n".encode("utf-16"))
    expect(page.get_by_role("alert")).to_contain_text("keys.yaml, line 3: ")
