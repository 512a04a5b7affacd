"""A script that covers every etcdctl subcommand except those that read etcd's data files.

Each section runs commands and records their output. Results that cannot match between two systems
are checked with assertions instead.
"""

import json
import re
from pathlib import Path
from typing import Any

from tests.e2e.processes import wait_for
from tests.etcdctl.tool import running
from tests.etcdctl.transcript import Transcript

SETTLED_SECONDS = 20.0
ROOT = "root:top"


def run_json(transcript: Transcript, *arguments: str) -> Any:
    """Run a command and return its parsed JSON output."""
    return json.loads(transcript.tool.ask(*arguments, "-w", "json"))


def revision(transcript: Transcript) -> int:
    """Return the store's current revision."""
    return int(run_json(transcript, "get", "nothing")["header"]["revision"])


def keys(transcript: Transcript) -> None:
    """Run put, get with all its flags, and del."""
    transcript.run_lines("""
put k/1 "value 5"
put k/2 "value 4"
put k/3 "value 3"
put k/4 "value 2"
put k/5 "value 1"
put k/2 newer
put k/1 "with the old one" --prev-kv
put from/stdin <<< typed "in two lines"
put -- dash -value
put k/3 --ignore-value
put k/3 x --ignore-lease
put none --ignore-value
put k/3 x --lease=abcdef
put "" "no key"
put k/9
get k/1
get k/1 k/4
get k/ --prefix
get k/4 --from-key
get "" --from-key --limit=3
get k/ --prefix --limit=2
get k/ --prefix --keys-only
get k/ --prefix --print-value-only
get k/2 --rev=4
get k/2 --consistency=s
get k/2 --consistency=x
get k/2 --rev=100000
get nothing
get k/1 --prefix --from-key
get k/2 --hex
""")
    for target in ("CREATE", "KEY", "MODIFY", "VALUE", "VERSION"):
        transcript.run("get", "k/", "--prefix", "--order=ASCEND", f"--sort-by={target}")
        transcript.run("get", "k/", "--prefix", "--order=DESCEND", f"--sort-by={target}")
    assert transcript.tool.ask("get", "k/1", "-w", "protobuf")
    transcript.run_lines("""
get k/ --prefix -w json
put shape json -w json
get k/ --prefix -w fields
put shape fields -w fields
get k/1 -w table
del k/1
del k/2 k/4 --prev-kv
del k/ --prefix --prev-kv
del nothing
del shape --from-key -w json
""")


def transactions(transcript: Transcript) -> None:
    """Run txn from a file and interactively."""
    transcript.run_lines("put t/1 one\nput t/2 two")
    for text in (
        'value("t/1") = "one"\n\nput t/1 uno\nget t/ --prefix\n\nput t/1 never\n\n',
        'mod("t/1") > "100000"\n\nput t/1 never\n\nput t/3 three\nget t/3\n\n',
        'create("t/4") = "0"\nversion("t/2") < "5"\n\nput t/4 four\ndel t/2 --prev-kv\n\n\n',
        'create("t/5") = "0"\n\nput t/5 "a \\"quoted\\" value"\n\n\n',
        "\n\n\n",
        "\nput same 1\nput same 2\n\n\n",
    ):
        transcript.run("txn", stdin=text)
        transcript.run("txn", "-i", stdin=text)
    transcript.run("txn", "-w", "json", stdin="\n\nget t/ --prefix --keys-only\n\n\n")


def watches(transcript: Transcript) -> None:
    """Run watch on a key, range and prefix, with history, previous values, a command and -i."""
    begin = revision(transcript) + 1
    transcript.run_lines("""
put w/0 "history 0"
put w/1 "history 1"
put w/2 "history 2"
put w/1 changed
del w/0
""")
    for options, count in (
        (["w/1", f"--rev={begin}"], 6),
        (["w/", "--prefix", f"--rev={begin}"], 15),
        (["w/1", "w/3", f"--rev={begin}"], 9),
        (["w/", "--prefix", "--prev-kv", f"--rev={begin + 3}"], 10),
        (["w/", "--prefix", f"--rev={begin + 4}", "-w", "json"], 1),
    ):
        transcript.follow("watch", *options, count=count)
    words = [f"--rev={begin + 3}", "w/1", "--", "sh", "-c"]
    script = 'echo "$ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE"'
    transcript.follow("watch", *words, script, count=4)
    typed = f"watch w/2 --rev={begin}\nwatch w/1 --rev={begin + 3}\n"
    transcript.follow("watch", "-i", count=6, stdin=typed)


def leases(transcript: Transcript) -> None:
    """Run lease grant, list, timetolive, keep-alive and revoke."""
    granted = transcript.tool.ask("lease", "grant", "100")
    (lease,) = re.findall(r"\b[0-9a-f]{16}\b", granted)
    transcript.name(int(lease, 16), "<lease>")
    transcript.record("lease grant 100", granted)
    transcript.run_lines(f"""
put l/1 leased --lease={lease}
put l/2 leased --lease={lease}
put l/1 again --ignore-lease
lease list
lease timetolive {lease}
lease timetolive {lease} --keys
lease timetolive {lease} -w json --keys
lease timetolive {lease} -w fields
lease keep-alive --once {lease}
""")
    transcript.follow("lease", "keep-alive", lease, count=1)
    transcript.run_lines(f"""
lease revoke {lease}
lease revoke {lease}
lease timetolive {lease}
lease keep-alive --once {lease}
get l/ --prefix
lease grant "no number"
lease grant 9000000001
""")


def locks(transcript: Transcript) -> None:
    """Run lock and elect."""
    transcript.run_lines("lock one echo held\nlock one -- sh -c 'exit 3'")
    with running(transcript.tool, "lock", "many", "--ttl=20") as holder:
        assert re.match(r"many/[0-9a-f]+\n", holder.printed(1))
        with running(transcript.tool, "lock", "many") as second:
            _wait_for_keys(transcript, "many/", 2)
            holder.interrupt()
            assert re.match(r"many/[0-9a-f]+\n", second.printed(1))
            second.interrupt()
    with running(transcript.tool, "elect", "boss", "first") as leader:
        led = leader.printed(2)
        assert re.fullmatch(r"boss/[0-9a-f]+\nfirst\n", led)
        with running(transcript.tool, "elect", "boss", "-l") as observer:
            assert observer.printed(2) == led
        leader.interrupt()


def _wait_for_keys(transcript: Transcript, prefix: str, count: int) -> None:
    def has_keys() -> bool:
        return bool(run_json(transcript, "get", prefix, "--prefix").get("count", 0) == count)

    wait_for(f"{count} keys below {prefix}", has_keys, SETTLED_SECONDS)


def cluster(transcript: Transcript) -> None:
    """Run member, endpoint, alarm, move-leader, defrag and version."""
    transcript.learn_members()
    transcript.run_lines("member list\nmember list -w table\nmember list -w json\nendpoint health")
    nodes = len(transcript.tool.system.urls)
    for command in ("status", "hashkv"):
        # Each endpoint reports its own state.
        rows = run_json(transcript, "endpoint", command)
        assert len(rows) == nodes
        transcript.record(f"endpoint {command}", str([sorted(row) for row in rows]))
        lines = transcript.tool.ask("endpoint", command).splitlines()
        assert len(lines) == nodes, lines
        transcript.record(f"endpoint {command}", str({line.count(",") for line in lines}))
        for shape in ("fields", "table"):
            output = transcript.tool.ask("endpoint", command, "-w", shape)
            transcript.record(f"endpoint {command} -w {shape}", str(len(output.splitlines())))
    if not transcript.tool.user:
        # With --cluster, etcdctl 3.4 lists members anonymously, which is rejected since 3.5.
        transcript.run_lines("endpoint health --cluster\ndefrag --cluster")
    transcript.run_lines("alarm list\nalarm disarm\ndefrag\nversion\ncompletion bash")
    _members(transcript)
    if nodes > 1:
        _leadership(transcript)


def _members(transcript: Transcript) -> None:
    """Add a learner that never starts, then list, update, fail to promote and remove it."""
    url = "http://127.0.0.1:1"
    command = ("member", "add", "newcomer", f"--peer-urls={url}", "--learner")

    def add() -> str:
        """Try to add the member; etcd requires its members to be connected for five seconds."""
        output = transcript.tool.run(*command)
        assert output.returncode == 0 or "etcdserver: unhealthy cluster" in output.stderr, output
        return output.stdout

    output = wait_for("a healthy cluster", add, SETTLED_SECONDS)
    members = run_json(transcript, "member", "list")["members"]
    added = next(member["ID"] for member in members if member["peerURLs"] == [url])
    transcript.name(added, "<newcomer>")
    transcript.record(" ".join(command), output)
    # A 3.4 follower that forwards this request waits a long time for the response.
    leader, by_id = _leader_and_endpoints(transcript)
    transcript.run("member", "promote", f"{added:x}", f"--endpoints={by_id[leader]}")
    transcript.run_lines(f"""
member update {added:x} --peer-urls=http://127.0.0.1:2
member remove {added:x}
member remove {added:x}
member remove "not hexadecimal"
member add newcomer
member add newcomer --peer-urls={transcript.tool.system.peer_urls[0]}
""")


def _leader_and_endpoints(transcript: Transcript) -> tuple[int, dict[int, str]]:
    """Return the leader's ID and the endpoint of each member."""
    rows = run_json(transcript, "endpoint", "status")
    by_id = {row["Status"]["header"]["member_id"]: row["Endpoint"] for row in rows}
    return rows[0]["Status"]["leader"], by_id


def _leadership(transcript: Transcript) -> None:
    """Run move-leader, which fails on a follower and succeeds on the leader."""
    leader, by_id = _leader_and_endpoints(transcript)
    follower = next(member for member in by_id if member != leader)
    move = ("move-leader", f"{follower:x}")
    output = transcript.tool.run(*move, f"--endpoints={by_id[follower]}")
    assert output.returncode != 0
    transcript.record(
        "move-leader at a follower", output.stderr.splitlines()[-1].partition(" at ")[0]
    )
    transcript.tool.ask(*move, f"--endpoints={by_id[leader]}")
    now = run_json(transcript, "endpoint", "status")
    assert {row["Status"]["leader"] for row in now} == {follower}


def compactions(transcript: Transcript) -> None:
    """Run compaction, then read compacted revisions."""
    for number in range(5):
        transcript.run("put", "c/1", str(number))
    last = revision(transcript)
    transcript.run_lines(f"""
compaction {last - 2}
compaction {last - 2}
compaction {last + 100}
compaction --physical {last - 1}
get c/1 --rev={last - 4}
get c/1 --rev={last - 1}
""")
    with running(transcript.tool, "watch", "c/1", f"--rev={last - 4}") as watching:
        transcript.record("watch from what is gone", watching.rest())


def snapshots(transcript: Transcript, directory: Path) -> None:
    """Run snapshot save against one endpoint and check the file."""
    system = transcript.tool.system
    path = directory / f"{system.name}.snapshot"
    output = transcript.tool.ask("snapshot", "save", str(path), f"--endpoints={system.urls[0]}")
    assert path.stat().st_size > 1000
    transcript.record("snapshot save", output.replace(str(path), "<path>"))


def mirrors(transcript: Transcript) -> None:
    """Run make-mirror to copy existing and new keys to another prefix."""
    if transcript.tool.user:
        # The destination is accessed anonymously: etcdctl 3.4 has no option for its user.
        return
    options = ["--prefix=m/", "--dest-prefix=copy/"]
    tls = transcript.tool.system.tls
    if tls is not None:
        options += [f"--dest-cacert={tls.ca_file}", f"--dest-cert={tls.cert_file}"]
        options += ["--dest-insecure-transport=false", f"--dest-key={tls.key_file}"]
    transcript.run_lines('put m/0 "mirrored 0"\nput m/1 "mirrored 1"\nput m/2 "mirrored 2"')
    destination = transcript.tool.system.urls[0].partition("//")[2]
    with running(transcript.tool, "make-mirror", *options, destination):
        _wait_for_keys(transcript, "copy/", 3)
        transcript.run_lines('put m/later "mirrored later"')
        _wait_for_keys(transcript, "copy/", 4)
        transcript.run_lines("del m/1")
        _wait_for_keys(transcript, "copy/", 3)
    transcript.run_lines("get copy/ --prefix")


def enable_auth(transcript: Transcript) -> None:
    """Enable authentication and run all later commands as root."""
    transcript.run_lines(f"user add {ROOT}\nrole add root\nuser grant-role root root\nauth enable")
    transcript.tool.user = ROOT


def users(transcript: Transcript) -> None:
    """Run auth, user and role to create users with permissions and remove them again."""
    transcript.run_lines(f"""
user add {ROOT}
role add root
user grant-role root root
user add ann --new-user-password=a1
user add bob --interactive=false <<< b1
user add cert --no-password
user add ann:again
role add reader
role add writer
role grant-permission reader read u/ --prefix
role grant-permission writer readwrite u/a u/m
role grant-permission writer write u/x --from-key
role grant-permission writer dance u/x
role get reader
role get writer
role list
user grant-role ann reader
user grant-role bob writer
user grant-role bob nobody
user get ann
user get bob --detail
user list
user list -w json
auth enable
put u/b "without a user"
put u/b "by bob" --user=bob:b1
get u/b --user=ann:a1
put u/b "by ann" --user=ann:a1
get other --user=ann:a1
get u/ --prefix --user=bob:b1
get u/b --user=ann:wrong
user list --user=ann:a1
user passwd ann --interactive=false --user={ROOT} <<< a2
get u/b --user=ann:a2
get u/b --user=ann:a1
role revoke-permission reader u/ --prefix --user={ROOT}
get u/b --user=ann:a2
user revoke-role bob writer --user={ROOT}
put u/b "no more" --user=bob:b1
user revoke-role bob writer --user={ROOT}
role delete root --user={ROOT}
user delete root --user={ROOT}
compaction 3 --user=ann:a1
member list --user=ann:a1
auth disable --user={ROOT}
user delete ann
user delete bob
user delete cert
user delete root
role delete reader
role delete writer
role delete root
user get ann
auth disable
""")
