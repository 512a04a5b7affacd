"""The conversion of keys to environment variables."""

from __future__ import annotations

import fnmatch
import os
import re
from collections.abc import Collection, Mapping
from typing import Final

from kvstore.cli.programs.feed import Rejected
from kvstore.client.models import quote_key
from kvstore.util.values import without_newline

VARIABLE_BYTES_MAX: Final = 128 * 1024 - 1
"""Linux limits ``NAME=value`` and its terminator to 128 KiB (MAX_ARG_STRLEN, execve(2))."""
TOTAL_BYTES_MAX: Final = 1024 * 1024
"""Half of Linux's usual limit for the arguments and the environment together."""

PROTECTED: Final = (
    # The loader, the C library and the user's identity.
    "PATH LD_* DYLD_* LIBPATH SHLIB_PATH GCONV_PATH GETCONF_DIR GLIBC_TUNABLES MALLOC_* LOCPATH",
    "NLSPATH HOSTALIASES LOCALDOMAIN RES_OPTIONS RESOLV_HOST_CONF TZDIR TERMINFO* TERMCAP",
    "HOME USER LOGNAME PWD TMPDIR XDG_* NOTIFY_SOCKET LISTEN_FDS LISTEN_FDNAMES LISTEN_PID",
    "SYSTEMROOT WINDIR USERPROFILE APPDATA LOCALAPPDATA COMSPEC PATHEXT PSMODULEPATH",
    # Shells, and the programs that tools start.
    "SHELL SHELLOPTS BASH* ENV IFS CDPATH FPATH GLOBIGNORE PS0 PS1 PS2 PS3 PS4 PROMPT_COMMAND",
    "ZDOTDIR EDITOR VISUAL PAGER MANPAGER BROWSER LESSOPEN LESSCLOSE SSH_AUTH_SOCK",
    "GIT_SSH* GIT_CONFIG* GIT_EXEC_PATH GIT_EXTERNAL_DIFF GIT_PROXY_COMMAND GIT_PAGER GIT_EDITOR",
    "GIT_DIR GIT_TEMPLATE_DIR GIT_SSL_* TAR_OPTIONS GIT_ASKPASS SSH_ASKPASS SUDO_ASKPASS",
    # Language runtimes and their package managers.
    "PYTHON* VIRTUAL_ENV PIP_* UV_* GUNICORN_CMD_ARGS NODE_OPTIONS NODE_PATH NPM_CONFIG_*",
    "BUN_OPTIONS _JAVA_OPTIONS JDK_JAVA_OPTIONS JAVA_TOOL_OPTIONS JAVA_OPTS JVM_OPTS",
    "CLASSPATH PERL* RUBY* GEM_* BUNDLE_GEMFILE BUNDLE_PATH LUA_* PHPRC PHP_INI_SCAN_DIR",
    "DOTNET_* CORECLR_* COMPLUS_* ERL_* ELIXIR_ERL_OPTIONS R_PROFILE* R_LIBS* GODEBUG GOFLAGS",
    "TCLLIBPATH CATALINA_OPTS JAVA_HOME IBM_JAVA_OPTIONS OPENJ9_JAVA_OPTIONS",
    # Proxies, trusted certificates and credentials.
    "HTTP_PROXY HTTPS_PROXY FTP_PROXY ALL_PROXY NO_PROXY GRPC_PROXY SOCKS_PROXY RSYNC_PROXY",
    "SSL_CERT_FILE SSL_CERT_DIR SSLKEYLOGFILE OPENSSL_* NODE_EXTRA_CA_CERTS NODE_TLS_*",
    "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH DENO_CERT CURL_HOME WGETRC NETRC KRB5* KUBECONFIG",
    "REQUESTS_CA_BUNDLE CURL_CA_BUNDLE AWS_CA_BUNDLE PGSSLROOTCERT",
    "AWS_CONFIG_FILE KVSTORE_* ETCD_* ETCDCTL_*",
)
"""Variables that choose which code a process runs, or whom it trusts. Write access to
configuration must not grant either.
"""

_PROTECTED: Final = re.compile("|".join(map(fnmatch.translate, " ".join(PROTECTED).split())))
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_PUNCTUATION: Final = re.compile(rb"[^A-Za-z0-9\x80-\xff]")


def variables_of(
    keys: Mapping[bytes, bytes], name_prefix: str = "", allowed: Collection[str] = ()
) -> dict[str, str]:
    """Convert relative keys to variables: ``db/host`` becomes ``DB_HOST``.

    Args:
        keys: The values, by relative key.
        name_prefix: Prepended to each name.
        allowed: Protected variables that a key may set.

    Raises:
        Rejected: A name is invalid, protected or ambiguous, or a value cannot be passed.
    """
    variables: dict[str, str] = {}
    sources: dict[str, bytes] = {}
    total_bytes = 0
    for key, value in keys.items():
        name = name_prefix + os.fsdecode(_PUNCTUATION.sub(b"_", key).upper())
        _check_name(key, name, allowed)
        if sources.setdefault(name, key) != key:
            raise Rejected(
                f"keys {quote_key(sources[name])} and {quote_key(key)} both set {name}; "
                "rename or delete one"
            )
        if b"\0" in value:
            raise Rejected(
                f"key {quote_key(key)} contains a NUL byte, which a variable cannot hold; "
                "encode the value, or use 'kvstore render'"
            )
        size_bytes = len(name) + 1 + len(value)
        total_bytes += size_bytes
        if size_bytes > VARIABLE_BYTES_MAX or total_bytes > TOTAL_BYTES_MAX:
            raise Rejected(
                f"key {quote_key(key)} exceeds the limit of 128 KiB per variable or 1 MiB in "
                "total; use a narrower --prefix, or 'kvstore render'"
            )
        variables[name] = without_newline(os.fsdecode(value))
    return variables


def _check_name(key: bytes, name: str, allowed: Collection[str]) -> None:
    if not _NAME.fullmatch(name):
        raise Rejected(
            f"key {quote_key(key)} gives the invalid variable name {name!r}; names must be ASCII "
            "and cannot start with a digit: rename the key, or use --env-prefix"
        )
    if _PROTECTED.match(name.upper()) and name not in allowed:
        raise Rejected(
            f"key {quote_key(key)} would set the protected variable {name}; rename the key, or "
            f"use --env-prefix or --allow {name}"
        )
