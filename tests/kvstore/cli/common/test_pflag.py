"""Options are parsed by the rules of Go's pflag and cobra."""

import pytest

from kvstore.types import RangeResponse


@pytest.fixture
def run_get(fake, run, monkeypatch):
    """Run `get`, and return its request and endpoints, or its error."""

    def run_get(*arguments, **variables):
        fake.responses["range"] = RangeResponse()
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        code, _, err = run(*arguments)
        for name in variables:
            monkeypatch.delenv(name)
        return err if code else (fake.calls[-1][1][0], fake.calls[-2][1:3])

    return run_get


A = ({"key": "YQ=="}, (("127.0.0.1:2379",), 10.0))
PREFIX = ({"key": "YQ==", "range_end": "Yg=="}, A[1])


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get a", A),
        ("ge a", A),
        ("get a --prefix", PREFIX),
        ("get --prefix a", PREFIX),
        ("get --prefix=true a", PREFIX),
        ("get --prefix=T a", PREFIX),
        ("get --prefix=false a", A),
        ("get --prefix --prefix=0 a", A),
        ("--prefix=true get a", PREFIX),
        ("get --limit=5 a", ({"key": "YQ==", "limit": 5}, A[1])),
        ("get --limit 5 a", ({"key": "YQ==", "limit": 5}, A[1])),
        ("get a -w=json", A),
        ("get a -wjson", A),
        ("-w json get a", A),
        ("--hex get a", A),
        ("get a --insecure-transport --hex=false", A),
        ("get a --insecure-transport true", A),
        ("get -- a", A),
        ("get —a", ({"key": "4oCUYQ=="}, A[1])),
        ("get -- —prefix", ({"key": "4oCUcHJlZml4"}, A[1])),
        ("get -- --a", ({"key": "LS1h"}, A[1])),
        ("--endpoints=b:1 get a", (A[0], (("b:1",), 10.0))),
        ("--endpoints b:1 get a", (A[0], (("b:1",), 10.0))),
        ("get a --endpoints=b,c:2 --endpoints http://d", (A[0], (("b", "c:2", "http://d"), 10.0))),
        ("--endpoints=b:1 get a --endpoints=c:2", (A[0], (("b:1", "c:2"), 10.0))),
        ("get a --command-timeout=5s --dial-timeout=1m30s", (A[0], (A[1][0], 5.0))),
        ("get a --command-timeout=1m500ms", (A[0], (A[1][0], 60.5))),
        ("get a --timeout 3", (A[0], (A[1][0], 3.0))),
    ],
)  # fmt: skip
def test_options_are_parsed_like_etcdctl(run_get, line, expected):
    assert run_get(*line.split()) == expected


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("get a --pref", "No such option: --pref"),
        ("get --prefix=maybe a", "--prefix: must be true or false, not 'maybe'"),
        ("get a --limit", "'--limit' requires an argument"),
        ("get a --command-timeout=soon", "'soon' is not a duration such as 5s"),
        ("del a —prefix", "typographic dash: write --prefix"),
        ("get a –limit=5", "typographic dash: write --limit"),
        ("get -5", "put -- before an argument that begins with -"),
        ("get a -w table", "this command supports simple, json, fields, protobuf, not table"),
        ("get a --discovery-srv=example.com", "list the members in --endpoints"),
        ("--endpoints=b:1", "Missing command"),
        ("l a", "No such command 'l'"),
    ],
)
def test_parse_errors_name_the_option(run_get, line, message):
    assert message in run_get(*line.split())


def test_kvstore_variables_override_etcdctl_variables(run_get):
    etcdctl = {"ETCDCTL_ENDPOINTS": "b:1,c:2", "ETCDCTL_COMMAND_TIMEOUT": "2s"}
    assert run_get("get", "a", **etcdctl) == (A[0], (("b:1", "c:2"), 2.0))
    ours = {"KVSTORE_ENDPOINTS": "d:3", "KVSTORE_TIMEOUT": "4"}
    assert run_get("get", "a", **etcdctl, **ours) == (A[0], (("d:3",), 4.0))
    assert run_get("get", "a", "--endpoints=e:5", **etcdctl) == (A[0], (("e:5",), 2.0))
    assert run_get("get", "a", ETCDCTL_ENDPOINTS="", ETCDCTL_INSECURE_TRANSPORT="true") == A
    assert "--write-out" in run_get("get", "a", ETCDCTL_WRITE_OUT="table")


def test_debug_prints_the_options_without_secrets(fake, run):
    fake.responses["range"] = RangeResponse()
    _, _, err = run("get", "a", "--debug", "--user=ann:secret", "--password=secret", "--hex")
    printed = {"ETCDCTL_COMMAND_TIMEOUT=10s", "ETCDCTL_HEX=true", "ETCDCTL_CACERT="}
    assert printed <= set(err.splitlines())
    assert "secret" not in err
