"""The parts that RESULTS.md shows as one row. The others have a section."""

from typing import Final, NamedTuple


class Brief(NamedTuple):
    """The row of one part."""

    method: str
    results: dict[str, str]
    """The label of each main result, by the start of its ``Goal.what``."""


BRIEFS: Final = {
    "agent": Brief(
        "5,000 blocking queries wait at one Consul agent. The time runs from a put until the last "
        "client has the new value.",
        {
            "Agent: waking 5,000 blocking queries, one key": "one key",
            "Agent: waking 5,000 blocking queries, 50 keys": "50 keys",
        },
    ),
    "throughput": Brief(
        "wrk sends HTTP/JSON requests to the leader, and h2load gRPC requests, over 64 "
        "connections. Values have 256 bytes.",
        {
            "put, 64 connections": "put",
            "linearizable get, 64 connections": "get",
            "gRPC put, 64 connections": "gRPC put",
            "gRPC linearizable get, 64 connections": "gRPC get",
        },
    ),
    "encryption": Brief(
        "Two clusters differ only in `--encryption-key-file`, and receive puts over 64 "
        "connections.",
        {"Encryption at rest: put, 64 connections": "with encryption"},
    ),
    "leases": Brief(
        "64 connections renew 10,000 leases at the leader. kvstore waits for a quorum round, "
        "and etcd does not.",
        {"lease keep-alives": "renewals per second"},
    ),
    "status": Brief(
        "A client lists the 20 instances of one service, in fleets of 1,000 and of 10,000.",
        {"status of `config/app007/`": "the larger fleet"},
    ),
    "replicas": Brief(
        "The leader receives 100 puts per second, with and without 10,000 watchers on two read "
        "replicas.",
        {"the leader's CPU per put": "the leader's CPU time, relative to no watchers"},
    ),
    "gigabytes": Brief(
        "One node with 3 GB in values of 100 kB restarts after SIGKILL. Disk writes are counted "
        "while clients overwrite a value in a store of 1 GB.",
        {
            "CPU time to restart": "CPU time of the restart",
            "peak memory of a restart": "its peak memory",
            "disk bytes written": "disk writes",
        },
    ),
    "revisions": Brief(
        "One node receives ten million puts over 10,000 keys, with automatic compaction.",
        {"10,000,000 revisions": "memory growth in the last third"},
    ),
    "curves": Brief(
        "One node's CPU time per put is measured from a baseline of 10,000 keys, no watchers or "
        "leases, and 64 connections.",
        {
            "CPU time per put, 10,000 to 1,000,000 keys": "keys",
            "CPU time per put, 0 to 100,000 watchers": "watchers",
            "CPU time per put, 0 to 100,000 leases": "leases",
            "CPU time per put, 64 to 5,000 connections": "connections",
        },
    ),
    "kubernetes": Brief(
        "etcd's Go client imitates the API server against one node, with 10,000 watched objects "
        "of 2 kB.",
        {
            "Kubernetes: update": "update",
            "Kubernetes: get": "get",
            "Kubernetes: paginated list, one reader": "list",
        },
    ),
    "lists": Brief(
        "A client reads pages of 500 keys from lists of 1,000 to 1,000,000 keys, while another "
        "writes.",
        {"a page of 500 at the latest revision": "a page of the longest list"},
    ),
    "deletes": Brief(
        "One request deletes 100,000 keys, while another client sends puts.",
        {"the stall of other writes": "the slowest put"},
    ),
    "startup": Brief(
        "An empty node is timed until its first put, and the CLI until it exits.",
        {"`kvstore serve`": "`serve`", "`kvstore get`": "`get`"},
    ),
    "clients": Brief(
        "kvstore's Python clients, etcd3gw, aetcd and `http.client` call one node, with 1 and 64 "
        "callers.",
        {
            "gets of `connect`, 1 caller": "one caller's gets",
            "gets of `aconnect`": "64 tasks' gets",
        },
    ),
}
