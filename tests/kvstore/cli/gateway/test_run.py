"""The ``kvstore gateway run`` command."""

import socket

import click
import pytest

from kvstore.cli.gateway.commands import _default_data_dir, own_sockets
from kvstore.cli.gateway.tls import tls_options
from kvstore.gateway.listeners import for_each_process, open_sockets


@pytest.mark.parametrize(
    ("option", "reason"),
    [
        ("--trusted-headers=X-Forwarded-User", "--trusted-headers requires --trusted-proxies"),
        ("--trusted-headers=X-Consumer", "--trusted-headers: must be an identity header"),
        ("--trusted-proxies=lb", "--trusted-proxies: must be an IP address"),
        ("--listen-public=127.0.0.1:0,proxy-protocol", "requires --trusted-proxies"),
        ("--listen-public=127.0.0.1:0,redirect", "--listen-public: unknown option 'redirect'"),
        ("--listen-metrics=127.0.0.1:0,proxy-protocol", "takes no options"),
        ("--cert-file={file}", "once for each certificate"),
        ("--access-log={file}/log", "Not a directory"),
        ("--data-dir={file}", "is a file"),
        ("--data-dir={file}/data", "Not a directory"),
    ],
)
def test_invalid_option_fails_before_serving(run, tmp_path, option, reason):
    (file := tmp_path / "file").touch()
    code, out, err = run("gateway", "--listen=127.0.0.1:0", option.format(file=file))
    assert (code, out) == (2, b"")
    assert reason in err
    assert "serving" not in err


def test_certificates_and_keys_are_paired_in_order():
    command = click.command("run")(tls_options(lambda tls: tls))
    arguments = ["--cert-file=a", "--cert-file=b", "--key-file=a.key", "--key-file=b.key"]
    tls = command.main(arguments, standalone_mode=False)
    assert (tls.cert_file, tls.key_file, tls.more_certificates) == ("a", "a.key", (("b", "b.key"),))


def test_stopped_worker_leaves_no_open_socket():
    sockets = for_each_process(open_sockets("--listen", ["127.0.0.1:0"], None), 2)
    address = sockets[0].plain[0].getsockname()
    own = own_sockets(sockets, 1)
    socket.create_connection(address).close()
    own.close()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address)


def test_default_data_directory_is_private_to_one_gateway_and_cluster():
    path = _default_data_dir(["https://a:443,proxy-protocol"], ["n1", "n2"])
    assert path is not None
    assert path.name.startswith("gateway-443-")
    assert path.stat().st_mode & 0o777 == 0o700
    assert path == _default_data_dir(["https://a:443,proxy-protocol"], ["n2", "n1"])
    assert path != _default_data_dir(["https://b:443,proxy-protocol"], ["n1", "n2"])
    assert path != _default_data_dir(["https://a:443,proxy-protocol"], ["staging"])


def test_unwritable_default_data_directory_is_only_logged(tmp_path, monkeypatch, caplog):
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))
    assert _default_data_dir(["a:80"], ["n1"]) is None
    assert "pass a writable --data-dir" in caplog.text
