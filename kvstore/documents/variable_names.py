"""The names of the environment variables that keys may set."""

import fnmatch
import re
from typing import Final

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

SEPARATOR: Final = "_"
NESTED_SEPARATOR: Final = "__"
"""Separates the levels of a name for .NET and pydantic-settings."""
SEPARATORS: Final = (SEPARATOR, NESTED_SEPARATOR)
OPENING: Final = b"${"
"""Begins a reference to another variable (``references.py``)."""

_LEVEL: Final = re.compile(rb"[/.:]")
_PROTECTED: Final = re.compile("|".join(map(fnmatch.translate, " ".join(PROTECTED).split())))
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_PUNCTUATION: Final = re.compile(rb"[^A-Za-z0-9\x80-\xff]")


def with_separator(format_name: str, separator: str) -> str:
    """Return the internal name of a format whose variables have a separator, such as ``env__``.

    Readers are recorded without it.
    """
    return format_name if separator == SEPARATOR else format_name + separator


def split_separator(format_name: str) -> tuple[str, str]:
    """Return the format and the separator that ``with_separator`` has joined."""
    base = format_name.removesuffix(NESTED_SEPARATOR)
    return base, SEPARATOR if base == format_name else NESTED_SEPARATOR


def variable_name(key: bytes, separator: str = SEPARATOR, *, keep_case: bool = False) -> bytes:
    """Convert a relative key: ``db/host`` becomes ``DB_HOST``, or ``DB__HOST``."""
    if separator != SEPARATOR:
        key = _LEVEL.sub(separator.encode(), key)
    name = _PUNCTUATION.sub(b"_", key)
    return name if keep_case else name.upper()


def is_variable_name(name: str) -> bool:
    """Return whether a shell accepts a name."""
    return _NAME.fullmatch(name) is not None


def is_protected(name: str) -> bool:
    """Return whether a name matches one of ``PROTECTED``."""
    return _PROTECTED.match(name.upper()) is not None
