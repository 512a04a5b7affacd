"""The maintenance commands: health, status, hashes, snapshots, compaction and leadership."""

import json
import os
import stat

import pytest
from pyrage import x25519

from kvstore.client import UnreachableError
from kvstore.client.rpc.maintenance import SavedSnapshot
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import (
    AlarmMember,
    AlarmResponse,
    AlarmType,
    CompactionResponse,
    DefragmentResponse,
    DowngradeAction,
    DowngradeInfo,
    DowngradeResponse,
    HashKVResponse,
    Member,
    MemberListResponse,
    MemberPromoteResponse,
    MemberRemoveResponse,
    MemberUpdateResponse,
    MoveLeaderResponse,
    RangeResponse,
    ResponseHeader,
    StatusResponse,
)
from tests.support.backups import SENT

TWO = "--endpoints=a:1,b:2"
UNREACHABLE = UnreachableError(Code.UNAVAILABLE, "no answer")


@pytest.fixture
def quick(monkeypatch):
    monkeypatch.setattr("kvstore.cli.admin.endpoint.format_duration", lambda _, exact: "1ms")
    monkeypatch.setattr("kvstore.cli.admin.maintenance.format_duration", lambda _, exact: "1ms")


def test_health_is_printed_for_each_endpoint(fake, run, quick):
    fake.responses.update(check_health=[None, UNREACHABLE], alarm_list=AlarmResponse())
    code, out, err = run("endpoint", "health", TWO)
    assert code == 1
    assert out == b"http://a:1 is healthy: successfully committed proposal: took = 1ms\n"
    assert err.startswith(
        "http://b:2 is unhealthy: failed to commit proposal: no answer\nerror: unhealthy cluster"
    )


def test_endpoint_with_an_alarm_is_unhealthy(fake, run, quick):
    raised = [AlarmMember(7, AlarmType.NOSPACE), AlarmMember(8, AlarmType.NOSPACE)]
    fake.responses.update(check_health=None, alarm_list=AlarmResponse(alarms=raised))
    code, out, _ = run("endpoint", "health", "-w", "json")
    assert code == 1
    assert json.loads(out) == [
        {
            "endpoint": "http://127.0.0.1:2379",
            "health": False,
            "took": "1ms",
            "error": "Active Alarm(s): NOSPACE",
        }
    ]


def test_cluster_flag_queries_all_members(fake, run, quick):
    members = [Member(1, "n1", (), ("http://c:1", "http://c:2")), Member(2, "n2", (), ())]
    fake.responses.update(
        member_list=MemberListResponse(members=members),
        check_health=None,
        alarm_list=AlarmResponse(),
    )
    code, out, _ = run("endpoint", "health", "--cluster")
    assert code == 0
    assert [line.split()[0] for line in out.splitlines()] == [b"http://c:1", b"http://c:2"]
    fake.responses["member_list"] = MemberListResponse(members=[Member(2)])
    assert run("endpoint", "health", "--cluster")[0] == 1


def test_endpoint_status_has_etcdctls_columns(fake, run):
    response = StatusResponse(
        ResponseHeader(1, 0x2A, 3, 4), "3.7.1", 2_500_000, 0x2A, 9, 4, 8, ["x", "y"],
        1_250_000, False, "3.7.0", 2_000_000_000, DowngradeInfo(True, "3.6.0"),
    )  # fmt: skip
    fake.responses["status"] = response
    assert run("endpoint", "status") == (
        0,
        b"http://127.0.0.1:2379, 2a, 3.7.1, 3.7.0, 2.5 MB, 1.2 MB, 50%, 2.0 GB, true, false, "
        b"4, 9, 8, x, y, 3.6.0, true\n",
        "",
    )
    (shown,) = json.loads(run("endpoint", "status", "-w", "json")[1])
    assert shown["Endpoint"] == "http://127.0.0.1:2379"
    assert shown["Status"]["dbSizeInUse"] == 1_250_000


def test_hashes(fake, run):
    fake.responses["hash_kv"] = [HashKVResponse(None, 77, -1, 5), UNREACHABLE]
    code, out, err = run("endpoint", "hashkv", "--rev=5", TWO)
    assert (code, out, err) == (1, b"http://a:1, 77, 5\n", "error: http://b:2: no answer\n")
    assert [call[1][0] for call in fake.calls if call[0] == "hash_kv"] == [5, 5]


def test_rows_can_be_shown_as_a_table(fake, run, quick):
    fake.responses.update(
        hash_kv=[HashKVResponse(None, 77, -1, 5), HashKVResponse(None, 7, -1, 5), UNREACHABLE],
        status=StatusResponse(),
        check_health=[None, UNREACHABLE],
        alarm_list=AlarmResponse(),
    )
    assert run("endpoint", "hashkv", TWO, "-w", "table")[1].decode() == (
        "+------------+------+---------------+\n"
        "| ENDPOINT   | HASH | HASH_REVISION |\n"
        "+------------+------+---------------+\n"
        "| http://a:1 | 77   | 5             |\n"
        "| http://b:2 | 7    | 5             |\n"
        "+------------+------+---------------+\n"
    )
    assert run("endpoint", "hashkv", "-w", "table")[1].count(b"\n") == 3
    assert b"DOWNGRADE ENABLED" in run("endpoint", "status", "-w", "table")[1]
    out = run("endpoint", "health", TWO, "-w", "table")[1].decode()
    assert "| http://b:2 | false  | 1ms  | no answer |\n" in out


def test_compaction(fake, run):
    fake.responses["compact"] = CompactionResponse()
    assert run("compaction", "9", "--physical") == (0, b"compacted revision 9\n", "")
    assert fake.calls[-1] == ("compact", (9,), {"physical": True})


def test_defrag_calls_each_endpoint(fake, run, quick):
    fake.responses["defragment"] = [UNREACHABLE, DefragmentResponse()]
    code, out, err = run("defrag", TWO)
    assert code == 1
    assert out == b"Finished defragmenting member[http://b:2]. took 1ms\n"
    assert err == "error: failed to defragment member[http://a:1]: no answer\n"


@pytest.mark.parametrize("command", ["remove", "promote", "update --peer-urls=http://p:1"])
def test_member_commands_accept_a_unique_name_or_an_id(command, fake, run):
    names = {1: "db1", 2: "default", 3: "default", 4: ""}
    fake.responses.update(
        member_list=MemberListResponse(members=[Member(*each) for each in names.items()]),
        member_remove=MemberRemoveResponse(),
        member_promote=MemberPromoteResponse(),
        member_update=MemberUpdateResponse(),
    )
    arguments = ["member", *command.split()]
    assert run(*arguments, "db1")[1].startswith(b"Member 1 ")
    assert run(*arguments, "4")[1].startswith(b"Member 4 ")
    assert "several members" in run(*arguments, "default")[2]
    assert "no member is named" in run(*arguments, "")[2]


def test_move_leader_accepts_a_unique_name(fake, run):
    names = {1: "db1", 2: "default", 3: "default"}
    members = [Member(number, name, (), ("http://c:1",)) for number, name in names.items()]
    fake.responses.update(
        member_list=MemberListResponse(members=members),
        leader_endpoint=[object()],
        status=StatusResponse(leader=2),
        move_leader=MoveLeaderResponse(),
    )
    assert run("move-leader", "db1") == (0, b"Leadership transferred from 2 to 1\n", "")
    assert "several members" in run("move-leader", "default")[2]


def test_move_leader_calls_the_leader(fake, run):
    leader = object()
    fake.responses.update(
        member_list=MemberListResponse(members=[Member(1, "n1", (), ("http://c:1",))]),
        leader_endpoint=[leader, None],
        status=StatusResponse(leader=0x2A),
        move_leader=MoveLeaderResponse(),
    )
    assert run("move-leader", "2b") == (0, b"Leadership transferred from 2a to 2b\n", "")
    assert fake.calls[-1] == ("move_leader", (0x2B, leader), {})
    code, _, err = run("move-leader", "2b")
    assert code == 1
    assert "no leader responds" in err
    code, _, err = run("move-leader", "node1")
    assert code == 2
    assert "member list" in err


@pytest.mark.parametrize(
    ("arguments", "asked"),
    [
        (["validate", "3.6.0"], (DowngradeAction.VALIDATE, "3.6.0")),
        (["enable", "3.6"], (DowngradeAction.ENABLE, "3.6")),
        (["cancel"], (DowngradeAction.CANCEL, "")),
    ],
)
def test_downgrade(fake, run, arguments, asked):
    fake.responses["downgrade"] = DowngradeResponse(version="3.7")
    message = f"Downgrade {arguments[0]} success, cluster version 3.7\n"
    assert run("downgrade", *arguments) == (0, message.encode(), "")
    assert fake.calls[-1][1] == asked


# --- Snapshots ------------------------------------------------------------------------------------


def given(*chunks, error=None):
    """Return a ``save_snapshot`` that writes these chunks, then optionally fails."""

    def save_snapshot(self, write, *, progress):
        for chunk in chunks:
            write(chunk)
            progress(100, 50)
        if error is not None:
            raise error
        return SavedSnapshot(1500, "abc", "3.7.0")

    return save_snapshot


@pytest.fixture
def quorum(fake):
    """Confirm the revision of ``SENT``."""
    fake.responses["get"] = RangeResponse(ResponseHeader(revision=3))


@pytest.mark.usefixtures("quorum")
def test_a_snapshot_is_saved(fake, run, tmp_path, monkeypatch):
    monkeypatch.setattr(fake, "save_snapshot", given(SENT[:5], SENT[5:]), raising=False)
    file = tmp_path / "backup"
    code, out, err = run("snapshot", "save", str(file))
    assert (code, out) == (0, f"Snapshot saved at {file}\n".encode())
    assert err == "1.5 kB, SHA-256 abc\nServer version 3.7.0\n"
    assert file.read_bytes() == SENT
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.usefixtures("quorum")
def test_only_its_owner_can_read_a_snapshot(fake, run, tmp_path, monkeypatch):
    monkeypatch.setattr(fake, "save_snapshot", given(SENT[:5], SENT[5:]), raising=False)
    file = tmp_path / "backup"
    left = tmp_path / "backup.part"
    left.write_bytes(b"of another try")
    left.chmod(0o666)
    assert run("snapshot", "save", str(file))[0] == 0
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


@pytest.mark.usefixtures("quorum")
def test_failed_snapshot_keeps_the_previous_file(fake, run, tmp_path, monkeypatch):
    broken = KvError(Code.DATA_LOSS, "damaged")
    monkeypatch.setattr(fake, "save_snapshot", given(b"12", error=broken), raising=False)
    file = tmp_path / "backup"
    file.write_bytes(b"before")
    code, out, err = run("snapshot", "save", str(file))
    assert (code, out, err) == (1, b"", "error: damaged\n")
    assert file.read_bytes() == b"before"
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize(
    ("read", "status"),
    [
        (RangeResponse(ResponseHeader(revision=99)), StatusResponse()),
        (ErrorKind.TIMEOUT.error(), StatusResponse(leader=1)),
        (ErrorKind.NOT_SUPPORTED_FOR_LEARNER.error(), StatusResponse()),
        (
            ErrorKind.NOT_SUPPORTED_FOR_LEARNER.error(),
            StatusResponse(leader=1, errors=[ErrorKind.NOT_CAUGHT_UP.message]),
        ),
    ],
    ids=["behind", "no quorum", "learner without a leader", "stale replica"],
)
def test_stale_snapshot_is_saved_only_on_request(fake, run, tmp_path, monkeypatch, read, status):
    monkeypatch.setattr(fake, "save_snapshot", given(SENT), raising=False)
    fake.responses |= {"get": read, "status": status}
    code, _, err = run("snapshot", "save", str(tmp_path / "backup"))
    assert code != 0
    assert "--allow-stale" in err
    assert list(tmp_path.iterdir()) == []
    code, _, err = run("snapshot", "save", str(tmp_path / "backup"), "--allow-stale")
    assert code == 0
    assert "may lack acknowledged writes" in err


def test_replica_that_follows_a_leader_serves_a_snapshot(fake, run, tmp_path, monkeypatch):
    monkeypatch.setattr(fake, "save_snapshot", given(SENT), raising=False)
    fake.responses["get"] = ErrorKind.NOT_SUPPORTED_FOR_LEARNER.error()
    fake.responses["status"] = StatusResponse(ResponseHeader(revision=3), leader=1)
    assert run("snapshot", "save", str(tmp_path / "backup"))[0] == 0


@pytest.mark.usefixtures("quorum")
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_snapshot_must_be_valid_or_from_etcd(fake, run, tmp_path, monkeypatch, is_encrypted):
    key = [f"--encrypt-to={x25519.Identity.generate().to_public()}"] if is_encrypted else []
    bbolt = bytes(16) + (0xED0CDAED).to_bytes(4, "little") + bytes(1 << 20)
    for content, code in ((SENT[: len(SENT) // 4], 1), (bbolt, 0), (SENT, 0)):
        monkeypatch.setattr(fake, "save_snapshot", given(content), raising=False)
        assert run("snapshot", "save", str(tmp_path / "backup"), *key)[0] == code


@pytest.mark.parametrize("file", ["-", "pipe", "output"])
def test_snapshot_is_not_saved_to_a_stream(fake, run, tmp_path, monkeypatch, file):
    monkeypatch.chdir(tmp_path)
    os.mkfifo("pipe")
    (tmp_path / "output").symlink_to("/dev/stdout")
    code, _, err = run("snapshot", "save", file)
    assert code == 2
    assert "must be a regular file" in err


def test_unwritable_snapshot_path_is_named(fake, run, tmp_path, monkeypatch):
    monkeypatch.setattr(fake, "save_snapshot", given(), raising=False)
    code, _, err = run("snapshot", "save", str(tmp_path / "no" / "backup"))
    assert code == 1
    assert "No such file" in err


def test_progress_is_shown_on_a_terminal_only_when_it_grows(capsys, monkeypatch):
    from kvstore.cli.backup.snapshot import _DownloadProgress

    monkeypatch.setattr("sys.stderr.isatty", lambda: True, raising=False)
    progress = _DownloadProgress()
    for left in (990, 989, 500, 0):
        progress(1000, left)
    assert capsys.readouterr().err == "\r  1 % of 1.0 kB\r 50 % of 1.0 kB\r100 % of 1.0 kB\n"


def test_server_error_is_printed(fake, run):
    fake.responses["compact"] = ErrorKind.FUTURE_REVISION.error()
    assert run("compaction", "1") == (1, b"", f"error: {ErrorKind.FUTURE_REVISION.message}\n")


def test_failed_stale_snapshot_advises_another_way(fake, run, tmp_path, monkeypatch):
    failure = given(error=ErrorKind.NO_LEADER.error())
    monkeypatch.setattr(fake, "save_snapshot", failure, raising=False)
    err = run("snapshot", "save", str(tmp_path / "backup"), "--allow-stale")[2]
    assert "password needs a quorum" in err
    assert "save --allow-stale" not in err


@pytest.mark.usefixtures("quorum")
def test_snapshot_is_saved_at_the_target_of_a_link(fake, run, tmp_path, monkeypatch):
    monkeypatch.setattr(fake, "save_snapshot", given(SENT), raising=False)
    link, target = tmp_path / "link", tmp_path / "target"
    target.write_bytes(b"before")
    link.symlink_to(target)
    assert run("snapshot", "save", str(link))[0] == 0
    assert link.is_symlink()
    assert target.read_bytes() == SENT
