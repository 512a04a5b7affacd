"""Loading a configuration, and the errors for invalid settings."""

from pathlib import Path

import pytest

from kvstore.errors import ConfigError
from kvstore.member.config.server import GIB, ServerConfig, default_text, field_of, settings
from kvstore.member.config.sources import CONFIG_FILE_BYTES_MAX, load, variables
from kvstore.member.config.unsupported import UNSUPPORTED
from kvstore.member.config.urls import have_common_url
from kvstore.shared.http.addresses import host_and_port, socket_path
from tests.support.etcd_config import SAMPLE, read_nothing


def load_flags(**flags: str) -> ServerConfig:
    named = {name.replace("_", "-"): text for name, text in flags.items()}
    return load(named, {}, read_nothing).config


def test_defaults_describe_one_node_on_localhost():
    config = load({}, {}, read_nothing).config
    assert config.data_dir == "default.kvstore"
    assert config.listen_client_urls == ("http://localhost:2379",)
    assert config.advertise_client_urls == ("http://localhost:2379",)
    assert config.initial_cluster == {"default": ("http://localhost:2380",)}
    assert config == ServerConfig()


def test_precedence_is_flag_kvstore_variable_etcd_variable_file_default():
    file = {"config-file": "c.yaml"}
    content = b"heartbeat-interval: 10\nelection-timeout: 5000\n"
    environ = {"ETCD_HEARTBEAT_INTERVAL": "20"}
    assert load(file, {}, lambda _: content).config.heartbeat_interval_ms == 10
    assert load(file, environ, lambda _: content).config.heartbeat_interval_ms == 20
    environ["KVSTORE_HEARTBEAT_INTERVAL"] = "30"
    assert load(file, environ, lambda _: content).config.heartbeat_interval_ms == 30
    flags = {**file, "heartbeat-interval": "40"}
    config = load(flags, environ, lambda _: content).config
    assert config.heartbeat_interval_ms == 40
    assert config.election_timeout_ms == 5000
    assert config.max_txn_ops == 128


def test_every_setting_has_a_flag_two_variables_a_help_text_and_a_default():
    assert {field_of(flag) for flag in settings()} == set(ServerConfig.__struct_fields__)
    for flag, setting in settings().items():
        assert variables(flag)[0] == f"KVSTORE_{flag.upper().replace('-', '_')}"
        assert setting.help.endswith((".", ":"))
        assert default_text(flag)


def test_displayed_defaults_match_the_real_ones():
    plain = ServerConfig()
    for flag, setting in settings().items():
        if not setting.shown_default and default_text(flag) != "none":
            config = load({flag: default_text(flag)}, {}, read_nothing).config
            assert getattr(config, field_of(flag)) == getattr(plain, field_of(flag))


def test_etcd_style_three_member_flags():
    config = load_flags(
        name="b",
        initial_cluster="a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://c:2380",
        listen_client_urls="http://0.0.0.0:2379, http://127.0.0.1:4001",
        listen_peer_urls="http://0.0.0.0:2380",
    )
    assert config.initial_cluster["c"] == ("http://c:2380",)
    assert config.initial_advertise_peer_urls == ("http://10.0.0.2:2380",)
    assert config.advertise_client_urls == ("http://localhost:2379", "http://127.0.0.1:4001")
    assert config.data_dir == "b.kvstore"


def test_yaml_accepts_lists_and_numbers_and_its_path_may_be_a_variable():
    content = (
        b"name: a\n"
        b"listen-client-urls: [http://127.0.0.1:1, http://127.0.0.1:2]\n"
        b"watch-progress-notify-interval: 1m30s\n"
        b"data-dir:\n"
    )
    paths = []

    def read(path: str) -> bytes:
        paths.append(path)
        return content

    config = load({}, {"KVSTORE_CONFIG_FILE": "x.yaml"}, read).config
    assert paths == ["x.yaml"]
    assert config.listen_client_urls == ("http://127.0.0.1:1", "http://127.0.0.1:2")
    assert config.watch_progress_notify_interval_ms == 90_000
    assert config.data_dir == "a.kvstore"


def test_config_file_flag_overrides_the_variable():
    def read(path: str) -> bytes:
        return f"name: {path}".encode()

    loaded = load({"config-file": "flag"}, {"ETCD_CONFIG_FILE": "variable"}, read)
    assert loaded.config.name == "flag"


@pytest.mark.parametrize(
    ("given", "flag", "words"),
    [
        ({"heartbeat-interval": "fast"}, "--heartbeat-interval", "an integer"),
        ({"heartbeat-interval": "0"}, "--heartbeat-interval", "at least 1"),
        ({"election-timeout": "50001"}, "--election-timeout", "at most 50000"),
        ({"election-timeout": "499"}, "--election-timeout", "at least 5 times"),
        ({"initial-cluster-state": "old"}, "--initial-cluster-state", "new or existing"),
        ({"log-level": "loud"}, "--log-level", "debug or info"),
        ({"watch-progress-notify-interval": "10"}, "--watch-progress-notify-interval", "10m"),
        ({"listen-client-urls": "unix://"}, "--listen-client-urls", "unix:///file"),
        ({"listen-client-urls": "unix://@a"}, "--listen-client-urls", "unix:///file"),
        ({"listen-client-urls": "unix:///a?b"}, "--listen-client-urls", "unix:///file"),
        ({"listen-client-urls": "localhost:1"}, "--listen-client-urls", "http://host:port"),
        ({"listen-client-urls": "http://a"}, "--listen-client-urls", "http://host:port"),
        ({"listen-client-urls": "http://a:99999"}, "--listen-client-urls", "http://host:port"),
        ({"listen-client-urls": "http://a:1/x"}, "--listen-client-urls", "http://host:port"),
        ({"listen-client-urls": ","}, "--listen-client-urls", "at least one URL"),
        ({"initial-cluster": "http://a:1"}, "--initial-cluster", "name=url"),
        ({"name": ""}, "--name", "empty"),
    ],
)
def test_error_names_the_flag_and_its_valid_values(given, flag, words):
    with pytest.raises(ConfigError) as caught:
        load(given, {}, read_nothing)
    assert str(caught.value).startswith(flag)
    assert words in str(caught.value)


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"initial-cluster": "a=http://a:1"}, "--name 'default'"),
        ({"initial-cluster": "default=http://a:1,b=http://a:1"}, "both"),
        (
            {
                "initial-cluster": "default=http://127.0.0.1:1",
                "initial-advertise-peer-urls": "http://127.0.0.2:1",
            },
            "--initial-advertise-peer-urls",
        ),
    ],
)
def test_initial_cluster_must_match_the_other_settings(given, words):
    config = load(given, {}, read_nothing).config
    with pytest.raises(ConfigError, match=r"^--initial-cluster: ") as caught:
        config.check_initial_cluster()
    assert words in str(caught.value)


def test_duplicate_urls_are_merged_and_a_port_may_have_two_schemes():
    urls = "http://[::1]:1,http://[0:0::1]:1,https://[::1]:1,http://[::1]:1"
    config = load_flags(listen_client_urls=urls, auto_tls="true")
    assert config.listen_client_urls == ("http://[::1]:1", "https://[::1]:1")


@pytest.mark.parametrize(
    ("advertised", "listed"),
    [
        ("http://[2001:db8::e5f]:1", "http://[2001:db8::0e5f]:1"),
        ("http://Node:1", "http://node:1"),
        ("http://10.0.0.1:1", "http://node:1"),
    ],
)
def test_equivalent_address_spellings_match(names, advertised, listed):
    names.set("node", "10.0.0.1")
    config = load_flags(initial_cluster=f"default={listed}", initial_advertise_peer_urls=advertised)
    config.check_initial_cluster()
    assert set(config.own_peer_urls) == {advertised, listed}


def test_member_url_matches_however_it_was_spelled():
    assert have_common_url(["http://[::1]:1", "http://a:1"], ["http://[0::1]:1"])
    assert not have_common_url(["http://[::1]:1"], ["http://[::1]:2", "https://[::1]:1"])


def test_different_host_names_differ_without_a_lookup(names):
    config = load_flags(
        initial_cluster="default=http://a:1", initial_advertise_peer_urls="http://b:1"
    )
    with pytest.raises(ConfigError, match="they must match"):
        config.check_initial_cluster()
    assert names.lookups == []


def test_error_names_the_variable_or_the_file():
    with pytest.raises(ConfigError, match=r"^ETCD_MAX_TXN_OPS: "):
        load({}, {"ETCD_MAX_TXN_OPS": "many"}, read_nothing)
    for value in ("0", "yes"):
        with pytest.raises(ConfigError, match=r"^bcrypt-cost in c\.yaml, line 2: "):
            load_yaml(f"\nbcrypt-cost: {value}")


def test_conflicting_settings_are_reported_with_their_sources():
    with pytest.raises(ConfigError) as caught:
        load(
            {"config-file": "c.yaml"},
            {"ETCD_HEARTBEAT_INTERVAL": "500"},
            lambda _: b"election-timeout: 1000",
        )
    assert str(caught.value).startswith("--election-timeout: must be at least 5 times")
    assert str(caught.value).endswith(
        "(set by election-timeout in c.yaml, line 1, ETCD_HEARTBEAT_INTERVAL)"
    )


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"a: [", "invalid YAML"),
        (b"- a", "'setting: value'"),
        (b"quota: 1\nname: a", "unknown settings quota"),
        (b"#" * (CONFIG_FILE_BYTES_MAX + 1), "larger than"),
        (b"name: {a: b}", "expected a value, not a mapping"),
    ],
)
def test_invalid_file_is_rejected(content, words):
    with pytest.raises(ConfigError, match=r"c\.yaml") as caught:
        load({"config-file": "c.yaml"}, {}, lambda _: content)
    assert words in str(caught.value)


def test_missing_file_is_rejected_and_an_empty_one_sets_nothing(tmp_path):
    with pytest.raises(ConfigError, match="No such file"):
        load({"config-file": str(tmp_path / "no")}, {}, lambda path: Path(path).read_bytes())
    assert load({"config-file": "c"}, {}, lambda _: b"").config == ServerConfig()


def test_unknown_variables_warn_and_empty_ones_are_unset():
    environ = {
        "KVSTORE_QUOTA": "1",
        "KVSTORE_ENDPOINTS": "http://a:1",
        "ETCD_NAME": "",
        "ETCDCTL_API": "3",
        "HOME": "/",
    }
    loaded = load({}, environ, read_nothing)
    assert loaded.config == ServerConfig()
    assert len(loaded.warnings) == 1
    assert "KVSTORE_QUOTA" in loaded.warnings[0]


def test_quota_zero_is_two_gibibytes_and_negative_is_unlimited():
    assert ServerConfig().quota_bytes == 2 * GIB
    assert ServerConfig(quota_backend_bytes=-1).quota_bytes is None
    assert ServerConfig(quota_backend_bytes=7).quota_bytes == 7


def test_config_built_in_code_is_validated():
    with pytest.raises(ConfigError, match="--max-txn-ops"):
        ServerConfig(max_txn_ops=0)
    with pytest.raises(ConfigError, match="--listen-peer-urls"):
        ServerConfig(listen_peer_urls=("ftp://a:1",))


def test_host_and_port_of_a_url():
    assert host_and_port("http://[::1]:2379") == ("::1", 2379)
    for none in ("http://a", "http://:1", "http://a:99999", "http://[a:1"):
        with pytest.raises(ValueError, match=r"[Pp]ort|host|IPv6"):
            host_and_port(none)


@pytest.mark.parametrize(
    ("given", "url", "path"),
    [
        ("unix:///run/etcd.sock", "unix:///run/etcd.sock", "/run/etcd.sock"),
        ("unixs:///run/a%20b/", "unixs:///run/a%20b", "/run/a b"),
        ("unix:/run/etcd.sock", "unix:///run/etcd.sock", "/run/etcd.sock"),
        ("unix://localhost:2379", "unix://localhost:2379", "localhost:2379"),
        ("unix://Run/etcd.sock", "unix://Run/etcd.sock", "Run/etcd.sock"),
        ("http://localhost:2379", "http://localhost:2379", None),
    ],
)
def test_clients_may_be_served_on_unix_sockets(given, url, path):
    config = load_flags(listen_client_urls=given, auto_tls="true")
    assert config.listen_client_urls == config.advertise_client_urls == (url,)
    assert socket_path(url) == path


def test_metrics_urls_are_optional_and_client_urls_required():
    assert ServerConfig().listen_metrics_urls == ()
    config = load_flags(listen_metrics_urls="http://a:1/,http://b:2")
    assert config.listen_metrics_urls == ("http://a:1", "http://b:2")
    with pytest.raises(ConfigError, match="--listen-metrics-urls"):
        load_flags(listen_metrics_urls="ftp://a:1")
    with pytest.raises(ConfigError, match="--listen-client-urls: requires at least one"):
        load_flags(listen_client_urls="")


def test_etcd_grpc_settings_are_supported():
    defaults = ServerConfig()
    assert defaults.listen_client_http_urls == ()
    assert defaults.max_concurrent_streams == 16_384
    assert defaults.grpc_keepalive_min_time_ms == 5_000
    assert defaults.grpc_keepalive_interval_ms == 7_200_000
    assert defaults.grpc_keepalive_timeout_ms == 20_000
    config = load_flags(
        listen_client_http_urls="http://a:1",
        max_concurrent_streams="4294967295",
        grpc_keepalive_min_time="10s",
        grpc_keepalive_interval="1m",
        grpc_keepalive_timeout="500ms",
    )
    assert config.listen_client_http_urls == ("http://a:1",)
    assert config.max_concurrent_streams == 2**32 - 1
    assert config.grpc_keepalive_min_time_ms == 10_000
    assert config.grpc_keepalive_interval_ms == 60_000
    assert config.grpc_keepalive_timeout_ms == 500
    with pytest.raises(ConfigError, match="--max-concurrent-streams: must be at least 1"):
        load_flags(max_concurrent_streams="0")


def test_host_whitelist_and_cors_take_etcd_variables():
    assert (ServerConfig().cors, ServerConfig().host_whitelist) == ("", "")
    config = load({}, {"ETCD_CORS": "http://a", "ETCD_HOST_WHITELIST": "a,b"}, read_nothing).config
    assert (config.cors, config.host_whitelist) == ("http://a", "a,b")


# --- Unsupported etcd settings --------------------------------------------------------------------


def load_yaml(text: str):
    return load({"config-file": "c.yaml"}, {}, lambda _: text.encode())


def test_etcd_file_with_default_values_loads_without_warnings():
    loaded = load_yaml(SAMPLE)
    assert loaded.warnings == []
    assert loaded.config.snapshot_count == 10000
    assert loaded.config.watch_progress_notify_interval_ms == 5000


@pytest.mark.parametrize(
    "line",
    [
        "logger: capnslog",
        "log-outputs: [stderr, /var/log/etcd.log]",
        "enable-v2: true",
        "experimental-enable-v2v3: /x",
        "debug: true",
        "max-snapshots: 9",
        "max-wals: 9",
        "enable-pprof: true",
        "pre-vote: false",
        "experimental-memory-mlock: true",
    ],
)
def test_ignorable_settings_warn(line):
    name, _, value = line.partition(": ")
    (warning,) = load_yaml(line).warnings
    value = ",".join(value.strip("[]").split(", "))
    assert warning.startswith(
        f"{name} in c.yaml, line 1: {value} is not supported in this version and is ignored: "
    )


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("wal-dir: /wal", "data directory"),
        ("discovery: https://discovery.etcd.io/x", "--initial-cluster"),
        ("discovery-srv: example.com", "--initial-cluster"),
        ("force-new-cluster: true", "cannot leave"),
        ("proxy: 'on'", "proxy"),
        ("client-transport-security: {ca-file: a}", "--trusted-ca-file"),
    ],
)
def test_unsafe_to_ignore_settings_are_rejected(line, words):
    name = line.split(":")[0]
    with pytest.raises(ConfigError, match=rf"^{name}.* in c\.yaml, line 1: .* not supp") as caught:
        load_yaml(line)
    assert words in str(caught.value)


def test_unsupported_flags_and_variables_follow_the_same_precedence():
    with pytest.raises(ConfigError, match=r"^ETCD_DISCOVERY: https://a is not supported"):
        load({}, {"ETCD_DISCOVERY": "https://a"}, read_nothing)
    with pytest.raises(ConfigError, match=r"^--wal-dir: /wal is not supported"):
        load({"wal-dir": "/wal"}, {}, read_nothing)
    environ = {"ETCD_WAL_DIR": "/wal", "ETCD_ENABLE_PPROF": "true"}
    loaded = load({"wal-dir": ""}, environ, read_nothing)
    assert [warning.split(":")[0] for warning in loaded.warnings] == ["ETCD_ENABLE_PPROF"]
    assert load({}, {"ETCD_EXPERIMENTAL_MEMORY_MLOCK": "false"}, read_nothing).warnings == []


@pytest.mark.parametrize(
    ("given", "found"),
    [("true", True), ("FALSE", False), ("1", True), ("0", False), ("T", True), ("no", False)],
)
def test_booleans_are_parsed(given, found):
    environ = {"ETCD_STRICT_RECONFIG_CHECK": given}
    assert load({}, environ, read_nothing).config.strict_reconfig_check is found
    assert load_yaml(f"strict-reconfig-check: {given}").config.strict_reconfig_check is found


@pytest.mark.parametrize("line", ["strict-reconfig-check: 2", "strict-reconfig-check: yess"])
def test_invalid_booleans_are_rejected(line):
    with pytest.raises(ConfigError, match=r"^strict-reconfig-check in c\.yaml"):
        load_yaml(line)


def test_no_setting_is_both_supported_and_unsupported():
    assert not UNSUPPORTED.keys() & settings().keys()
