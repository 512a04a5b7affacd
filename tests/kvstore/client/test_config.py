"""``connect()`` and the command line resolve the same settings in the same way."""

import os
import socket
import ssl
from pathlib import Path

import pytest

from kvstore import aconnect, connect
from kvstore.cli.common import global_options
from kvstore.cli.main import main
from kvstore.client.config import DURATION_SECONDS_MAX
from kvstore.member.config.sources import CLIENT_VARIABLES
from tests.support.certificates import Authority

FILE = "endpoints: [http://a:1, http://b:1]\nuser: root\npassword: 0123\ntimeout: 1m\n"


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in CLIENT_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    path = tmp_path / "client.yaml"
    path.write_text(FILE)
    monkeypatch.setenv("KVSTORE_CONFIG", str(path))
    return path


def resolve(**arguments):
    """Return the endpoints, timeout, credentials and TLS settings that both kinds of client get."""
    flags = [f"--{name}={value}" for name, value in arguments.items()]
    params = global_options.ClientCommand("kvstore").make_context("kvstore", flags).params
    with (
        global_options.connect(global_options.shared_values(params)) as client,
        connect(**arguments) as db,
    ):
        first, second = (
            (
                [endpoint.url for endpoint in each.endpoints],
                each.timeout_seconds,
                each.login and each.login.arguments(),
                each.tls,
            )
            for each in (client.transport, db.transport)
        )
    assert first == second
    return first


@pytest.mark.usefixtures("file")
@pytest.mark.parametrize(
    ("variables", "arguments", "login"),
    [
        ({}, {}, {"user": "root", "password": "0123"}),
        ({"PASSWORD": "p"}, {}, {"user": "root", "password": "p"}),
        ({"USER": "bob:a:b"}, {}, {"user": "bob", "password": "a:b"}),
        ({"USER": "bob", "PASSWORD": "p"}, {}, {"user": "bob", "password": "p"}),
        ({"TOKEN": "t", "USER": "bob"}, {}, {"token": "t"}),
        ({"TOKEN": "t", "PASSWORD": "p"}, {"user": "bob"}, {"user": "bob", "password": "p"}),
        ({"USER": "bob:p"}, {"token": "t"}, {"token": "t"}),
        ({}, {"config": ""}, None),
    ],
)
def test_first_source_with_an_identity_wins(monkeypatch, variables, arguments, login):
    for name, value in variables.items():
        monkeypatch.setenv(f"KVSTORE_{name}", value)
    assert resolve(**arguments)[2] == login


@pytest.mark.usefixtures("file")
def test_arguments_override_variables_which_override_the_file(monkeypatch):
    assert resolve()[:2] == (["http://a:1", "http://b:1"], 60)
    monkeypatch.setenv("KVSTORE_ENDPOINTS", "c:1")
    monkeypatch.setenv("KVSTORE_TIMEOUT", "500ms")
    assert resolve()[:2] == (["http://c:1"], 0.5)
    assert resolve(endpoints="d:1", timeout=3)[:2] == (["http://d:1"], 3)


@pytest.mark.usefixtures("file")
@pytest.mark.parametrize("separator", [",", ", ", " ", "\n"])
def test_endpoints_variable_is_split_at_commas_and_white_space(monkeypatch, separator):
    monkeypatch.setenv("KVSTORE_ENDPOINTS", f"c:1{separator}d:1")
    assert resolve()[0] == ["http://c:1", "http://d:1"]


@pytest.mark.parametrize(
    ("variables", "arguments", "login"),
    [
        ({}, {"endpoints": "https://c:1"}, {"token": "file"}),
        ({}, {"endpoints": "c:1"}, {"token": "file"}),
        ({}, {"endpoints": "http://c:1"}, None),
        ({}, {"endpoints": "https://a:1,http://c:1"}, None),
        ({}, {"endpoints": "http://c:1", "token": "t"}, {"token": "t"}),
        ({"ENDPOINTS": "http://c:1"}, {}, None),
        ({"ENDPOINTS": "http://c:1", "TOKEN": "t"}, {}, {"token": "t"}),
        ({"ENDPOINTS": "http://c:1", "TOKEN": "t"}, {"endpoints": "http://d:1"}, {"token": "t"}),
        ({"USER": "bob", "PASSWORD": "p"}, {"endpoints": "http://c:1"}, None),
        ({"ENDPOINTS": "https://c:1", "TOKEN": "t"}, {"endpoints": "http://d:1"}, None),
        (
            {"ENDPOINTS": "https://c:1", "TOKEN": "t"},
            {"endpoints": "d:1", "config": ""},
            {"token": "t"},
        ),
        ({"TOKEN": "t"}, {"endpoints": "http://c:1", "config": ""}, {"token": "t"}),
    ],
)
def test_credentials_for_https_are_not_sent_over_plain_http(
    file, monkeypatch, capsys, caplog, variables, arguments, login
):
    file.write_text("endpoints: a:1\ninsecure-skip-tls-verify: true\ntoken: file\n")
    for name, value in variables.items():
        monkeypatch.setenv(f"KVSTORE_{name}", value)
    assert resolve(**arguments)[2] == login
    for output in (capsys.readouterr().err, caplog.text):
        assert ("not sent over plain HTTP" in output) == (login is None)


def test_file_password_for_https_is_not_used_for_an_explicit_plain_login(file):
    file.write_text(FILE.replace("http:", "https:"))
    with connect("http://c:1", user="root") as db:
        assert db.transport.login is not None
        assert db.transport.login.password == ""
    with connect("c:1", tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)) as db:
        assert db.transport.login is not None
        assert db.transport.login.password == "0123"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_file_saved_on_windows_is_read(file, encoding):
    file.write_text(FILE.replace("0123", "pä55"), encoding=encoding, newline="\r\n")
    assert resolve()[2] == {"user": "root", "password": "pä55"}


def test_debug_output_hides_a_password_in_an_endpoint(file, capsys):
    assert main(["get", "a", "--debug", "--endpoints=http://root:secret@a:1"]) == 2
    error = capsys.readouterr().err
    assert "ETCDCTL_ENDPOINTS=http://…@a:1\n" in error
    assert "secret" not in error
    assert "0123" not in error


@pytest.mark.parametrize("prefix", ["", "~/"])
def test_paths_are_relative_to_the_file_or_the_home_directory(file, monkeypatch, prefix):
    monkeypatch.setenv("HOME", str(file.parent) if prefix else "/")
    ca = Path(Authority(file.parent, "ca").file)
    file.write_text(f"endpoints: a:1\ncacert: {prefix}{ca.name}\n")
    urls, _, _, tls = resolve()
    assert (urls, tls.ca_file) == (["https://a:1"], str(ca))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("endpoint: a", 'unknown setting "endpoint" on line 1; did you mean "endpoints"'),
        ("user: a\nzzz: a", "on line 2; valid settings are endpoints, "),
        ("", "has no settings"),
        ("\ufeff# endpoints: a\n---\n", "has no settings"),
        ("user: a\n\tpassword: secret", "line 2: use spaces instead of tabs$"),
        ("password: *secret", "line 1: undefined alias; a string that starts with . needs quotes$"),
        ("password: @secret", "line 1: a string that starts with this character needs quotes$"),
        ("password: 'secret", "line 1: an earlier quote or bracket is not closed$"),
        ("password:\u00a0secret", "line 1; replace the no-break space"),
        ("user: a\n---\nuser: b", "line 3: keep only one of the documents"),
        ("u\0s\0", "save the file as UTF-8"),
        ("user: a\ntoken: b", "only one of"),
        ("user: [a]", "single value"),
        ("timeout: soon", "positive number"),
        ("insecure-skip-tls-verify: perhaps", "true or false"),
        ("password: a: secret", "invalid YAML on line 1: check the indentation"),
        ("- a", "setting: value"),
        ("{user: root, password:secret}", "expected 'setting: value' on line 1; put a space"),
        ("user: a\nuser: b", "user is set again on line 2"),
        ("password: !secret", 'password begins with "!"; put it in quotes$'),
        ("timeout: nan", "positive number"),
    ],
)
def test_invalid_file_is_reported(file, text, message):
    file.write_text(text)
    with pytest.raises(ValueError, match=f"client.yaml: .*{message}") as caught:
        connect()
    assert "secret" not in str(caught.value)


@pytest.mark.usefixtures("file")
def test_null_device_means_no_file():
    assert resolve(config=os.devnull) == resolve(config="")


@pytest.mark.usefixtures("file")
@pytest.mark.parametrize("factory", [connect, aconnect])
def test_ssl_context_is_used_as_it_is(factory):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    (endpoint,) = factory("a:1", tls=context).transport.endpoints
    assert (endpoint.url, endpoint.context) == ("https://a:1", context)


@pytest.mark.parametrize("text", ["inf", "1e300"])
def test_endless_timeout_fits_a_socket(text):
    seconds = global_options.DurationType().convert(text, None, None)
    with socket.socket() as unconnected:
        unconnected.settimeout(seconds)
        assert unconnected.gettimeout() == DURATION_SECONDS_MAX


@pytest.mark.usefixtures("file")
def test_endless_timeout_is_accepted_everywhere():
    assert resolve(timeout=float("inf"))[1] == DURATION_SECONDS_MAX
    assert aconnect(timeout=float("inf")).transport.timeout_seconds == DURATION_SECONDS_MAX


@pytest.mark.usefixtures("file")
@pytest.mark.parametrize("factory", [connect, aconnect])
def test_endpoints_may_be_an_iterator(factory):
    endpoints = factory(map(str.strip, ["c:1", " d:1"])).transport.endpoints
    assert [endpoint.url for endpoint in endpoints] == ["http://c:1", "http://d:1"]


def test_timeout_that_is_not_a_number_is_rejected(capsys):
    assert main(["get", "a", "--timeout=nan"]) == 2
    assert "'nan' is not a duration" in capsys.readouterr().err
