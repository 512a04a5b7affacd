#!/bin/sh
# Runs `kvstore serve --dry-run` with the user, variables, flags and sandbox of kvstore.service,
# including its drop-ins. Run it as root. It works whether or not the member is running.
# An argument replaces /opt/kvstore/bin/kvstore, so that install.sh can check a release in advance.
#
# It uses a temporary copy of the unit. ExecReload= would work only for a running member, and would
# keep `systemctl reload-or-restart` from restarting it.
set -eu

# With a dash in its name, the copy would get the drop-ins of kvstore-.service.d.
copy=kvstore_dry_run_$$.service
path=/run/systemd/system/$copy
output=$path.d/output

fail() {
  echo "error: $*" >&2
  exit 1
}

property() {
  systemctl show --value --property="$2" "$1"
}

# Prints the lines of all sections named $1, with continued lines joined (systemd.syntax(7)).
# A section ends with its file: systemd ignores the lines before a drop-in's first section header.
section() {
  systemctl cat kvstore.service |
    sed -E 's,^# /.*service\.d/[^/]*\.conf$,[],' |
    sed -E 's/^\s+//; s/\s+$//; /^[#;]/d' |
    sed -E ':join; /\\$/ { N; s/\\\n/ /; b join; }' |
    sed -En '/^\[/ { h; d; }; G; s/\n\['"$1"'\]$//p'
}

# Replaces the specifiers that would expand to the copy's name. "%%" is a literal percent sign.
expand_name() {
  sed 's/%%/\n/g; s/%n/kvstore.service/g; s/%[NpPjJ]/kvstore/g; s/\n/%%/g'
}

# Prints the last ExecStart= as a dry run, or nothing. Its prefix "-" would hide a failure.
dry_run_command() {
  sed -En 's/^ExecStart\s*=\s*-?//p' | sed -En '$ s/(kvstore"?\s+serve)\b/\1 --dry-run/p'
}

# systemd gives the data directory to the unit's user, which would lock a running member out.
check_user() {
  user=$(property kvstore.service User)
  pid=$(property kvstore.service MainPID)
  if [ "$pid" != 0 ] && ! grep -Eq "^Uid:\s+$(id -u "${user:-root}")\s" "/proc/$pid/status"; then
    fail "User= has changed since the member started; stop the member before the dry run"
  fi
}

# The copy must not open the member's output files, because it would write to them or truncate them.
check_output_files() {
  for setting in StandardOutput StandardError; do
    file=$(printf '%s\n' "$settings" | sed -En "s/^$setting\s*=\s*//p" |
      sed -En '$ s/^(file|append|truncate)://p')
    case ${file%/*} in
      '' | *%*) continue ;; # Only systemd can expand the remaining specifiers.
    esac
    if [ -d "$file" ] || [ ! -d "${file%/*}" ]; then
      fail "$setting= cannot open $file; expected a file in an existing directory"
    fi
  done
}

write_copy() {
  mkdir -m 700 "$path.d"
  echo '[Service]' >"$path"
  : >"$output"
  # This name sorts after the drop-ins that apply to all services.
  cat >"$path.d/zzz-dry-run.conf" <<EOF
[Service]
$settings
Type=oneshot
ExecStart=
ExecStart=$command
StandardOutput=append:$output
StandardError=inherit
SuccessExitStatus=
TimeoutStartSec=10min
WatchdogSec=0
Restart=no
RestartForceExitStatus=
# Hooks and runtime files belong to the running member.
ExecCondition=
ExecStartPre=
ExecStartPost=
ExecStop=
ExecStopPost=
PIDFile=
RuntimeDirectoryPreserve=yes

[Unit]
$conditions
Description=kvstore dry run
FailureAction=none
EOF
}

remove_copy() {
  systemctl stop "$copy" 2>/dev/null || true
  systemctl reset-failed "$copy" 2>/dev/null || true
  rm -rf "$path" "$path.d"
  systemctl daemon-reload
}

link=/opt/kvstore/bin/kvstore
program=${1:-$link}
case $#:$program in
  [01]:/*) ;;
  *) fail "$0 checks the settings of kvstore.service; expected no argument, or a program's absolute path" ;;
esac
[ -w "${path%/*}" ] || fail "cannot write to ${path%/*}; run this as root, under systemd"
# The next restart must use the same files as this check.
systemctl daemon-reload
state=$(property kvstore.service LoadState)
[ "$state" = loaded ] || fail "cannot load kvstore.service ($state); see 'systemctl status kvstore'"
check_user
settings=$(section Service | expand_name)
# The rest of [Unit] is omitted, because dependencies would start or stop other units.
conditions=$(section Unit | sed -En '/^(Condition|Assert)/p' | expand_name)
check_output_files
command=$(printf '%s\n' "$settings" | dry_run_command | sed "s|$link|$program|")
[ -n "$command" ] ||
  fail "the unit's ExecStart= does not run 'kvstore serve' itself; run your command with --dry-run"

trap remove_copy EXIT
trap 'exit 1' HUP INT TERM
write_copy
systemctl daemon-reload
if error=$(systemctl start "$copy" 2>&1); then
  [ -s "$output" ] || fail "systemd would skip the member's start; check these conditions: $conditions"
  cat "$output"
else
  cat "$output" >&2
  code=$(property "$copy" ExecMainStatus)
  case $code in
    1 | 2) exit "$code" ;;
  esac
  # The other lines suggest `systemctl status`, which will no longer find the copy.
  reason=$(printf '%s\n' "$error" | sed -n 1p)
  fail "systemd could not run the member's command: $reason See 'journalctl -u $copy'."
fi
