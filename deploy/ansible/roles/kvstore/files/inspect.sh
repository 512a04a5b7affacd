#!/bin/sh
# Usage: inspect.sh RELEASE
# Prints a machine's state as JSON. It changes nothing, and prints only digests of files and options.
set -eu
home=/opt/kvstore

flag() {
  if "$@" >/dev/null 2>&1; then echo true; else echo false; fi
}

# Prints the last value of a variable in the member's unit.
variable() {
  {
    systemctl show --value --property=Environment kvstore | xargs -n1
    cat /etc/default/kvstore
  } 2>/dev/null | sed -n "s/^$1=//p" | tail -n1 | tr -d "\"'"
}

command_line() {
  pid=$(systemctl show --value --property=MainPID "$1")
  tr '\0' '\n' 2>/dev/null <"/proc/$pid/cmdline" || true
}

# Prints the release that a unit runs. install.sh calls one outside releases/ "original".
running_release() {
  command_line "$1" | sed -n "1 { s,^$home/releases/\([^/]*\)/.*,\1,p; t; s/.*/original/p; }"
}

# Prints the version that a unit runs, or would start. A release from a clone has none in its name.
unit_version() {
  program=$home/releases/$(running_release "$1")/bin/kvstore
  [ -x "$program" ] || program=$home/bin/kvstore
  PYTHONDONTWRITEBYTECODE=1 "$program" --version 2>/dev/null | grep -Eo '[0-9]+(\.[0-9]+){2}' | head -n1
}

is_encrypting() {
  command_line "$1" | grep -q '^--encrypt-to'
}

# Succeeds if the backup service has a key, or is meant to write plaintext. install.sh has the same rule.
backup_encryption_is_chosen() {
  client=$(sed -n 's/^KVSTORE_CONFIG=//p' /etc/default/kvstore-backup | tail -n1 | tr -d "\"'")
  [ -f "${client%/*}/backup.pub" ] ||
    grep -EqRs '^[^#;]*(--encrypt-to|--plaintext|KVSTORE_BACKUP_PLAINTEXT="?(true|1))' \
      /etc/default/kvstore-backup /etc/systemd/system/kvstore-backup.service*
}

options_digest() {
  line=$(grep -Es '^(GATEWAY|BACKUP)_OPTIONS=' "/etc/default/$1" | tail -n1)
  [ -z "$line" ] || printf %s "$line" | sha1sum | cut -d' ' -f1
}

file_digests() {
  for path in "/etc/$1"/*.pem "/etc/$1"/*.yaml "/etc/$1/token"; do
    [ ! -f "$path" ] || printf '"%s": "%s"\n' "${path##*/}" "$(sha1sum <"$path" | cut -d' ' -f1)"
  done | paste -sd, -
}

describe_unit() {
  cat <<EOF
{
  "has_unit": $(flag test -e "/etc/systemd/system/$1.service"),
  "is_enabled": $(flag systemctl is-enabled "$1"),
  "running": "$(running_release "$1")",
  "is_encrypting": $(flag is_encrypting "$1"),
  "options": "$(options_digest "$1")",
  "files": {$(file_digests "$1")}
}
EOF
}

if [ ! -d /run/systemd/system ]; then
  echo "error: this machine does not run systemd" >&2
  exit 1
fi
data=$(variable KVSTORE_DATA_DIR)
data=${data:-/var/lib/kvstore}
name=$(sed -n 's/^name: *//p' /etc/kvstore/kvstore.yaml 2>/dev/null | tr -d "\"'")
settings="/etc/kvstore/kvstore.yaml /etc/default/kvstore /etc/systemd/system/kvstore.service.d"

# shellcheck disable=SC2086  # $settings is a list of paths.
cat <<EOF
{
  "installed": "$(readlink $home/bin/kvstore | sed 's,/bin/kvstore$,,; s,.*/,,')",
  "has_release": $(flag ls "$home/releases/$1/systemd" $home/install.sh),
  "versions": {
    "member": "$(unit_version kvstore)",
    "gateway": "$([ ! -e /etc/systemd/system/kvstore-gateway.service ] || unit_version kvstore-gateway)"
  },
  "name": "${name%% *}",
  "is_empty": $(flag test -z "$(find "$data/" -mindepth 1 -maxdepth 1 ! -name lost+found 2>/dev/null)"),
  "has_data": $(flag ls "$data"/member/wal/*.wal),
  "is_guarded": $(flag test "$(variable KVSTORE_INITIAL_CLUSTER_STATE)" = existing),
  "is_encrypted": $(flag grep -Eirq '^[^#]*encryption.key.file' $settings),
  "is_backup_encryption_chosen": $(flag backup_encryption_is_chosen),
  "member": $(describe_unit kvstore),
  "gateway": $(describe_unit kvstore-gateway),
  "backup": $(describe_unit kvstore-backup),
  "agent": {"running": "$(running_release kvstore-agent)"}
}
EOF
