#!/bin/sh
# Installs a release beside the others, and switches to it. Run it as root.
#
# /opt/kvstore/bin/kvstore links to a script that names its own release's Python, so running
# programs keep their files until they restart. DESTDIR moves all paths, and PYTHON chooses the
# interpreter for a clone.
set -eu
umask 022
PATH=$PATH:/usr/sbin:/sbin

root=${DESTDIR:-}
home=$root/opt/kvstore
units=$root/etc/systemd/system
link=$home/bin/kvstore
here=$(CDPATH='' cd "$(dirname "$0")" && pwd)

usage() {
  cat <<EOF
Usage:
  install.sh                     install the unpacked archive, or the clone's HEAD
  install.sh --member [FOLDER]   also set up a member, with its folder from 'kvstore init'
  install.sh --gateway [FOLDER]  also set up a gateway, with a folder from 'kvstore init client'
  install.sh --backup [FOLDER]   also set up scheduled backups, likewise
  install.sh REF [EXTRAS]        in a clone, install a tag or commit, with extras such as backup,tracing
  install.sh RELEASE             switch to a folder in /opt/kvstore/releases, to roll back

It never enables, starts or restarts a service.
EOF
}

fail() {
  echo "error: $*" >&2
  exit 1
}

warn() {
  echo "warning: $*" >&2
}

# Usage: copy OPTIONS SOURCE TARGET. On a full disk, cp prints an error for every remaining file.
copy() {
  errors=$(cp "$@" 2>&1) ||
    fail "$(printf '%s\n' "$errors" | sed -n 1p). The copy needs $(du -sh "$2" | cut -f1) in" \
      "${3%/*}, in addition to the files that it copies from. If the disk is full, delete the folders" \
      "in $home/releases that no program runs from, except the current one. Then run this again."
}

is_root() {
  [ "$(id -u)" = 0 ]
}

is_archive() {
  [ -f "$here/RELEASE" ]
}

is_clone() {
  [ "${here%/deploy/systemd}" != "$here" ]
}

# --- Checking what the services can run -----------------------------------------------------------

service_users() {
  getent passwd kvstore kvstore-gateway | cut -d: -f1 | grep . || echo nobody
}

# Succeeds if the permissions of an absolute path and its parents let all users run it.
is_public() (
  path=$1
  while [ -n "$path" ]; do
    [ -n "$(find -H "$path" -prune -perm -001)" ] || return 1
    path=${path%/*}
  done
)

# Succeeds if ProtectHome= hides a path from the units, whatever its permissions.
is_hidden() {
  if grep -Eqrs '^ProtectHome=(no|false|off|read-only|tmpfs)' "$units"/kvstore*; then
    return 1
  fi
  case ${1#"$root"/} in
    home/* | root/*) return 0 ;;
    *) return 1 ;;
  esac
}

# Succeeds if the services can run a program. Without root, only its permissions tell.
services_can_run() (
  cd /
  target=$(readlink -f "$1")
  if is_hidden "$target"; then
    return 1
  elif is_root; then
    for account in $(service_users); do
      runuser -u "$account" -- env -i PATH=/usr/bin:/bin "$1" --version >/dev/null || return 1
    done
  else
    is_public "$1" && is_public "$target" && "$1" --version >/dev/null
  fi
)

check_release() {
  # The release "original" has no Python of its own.
  for program in "$release"/bin/python "$release/bin/kvstore"; do
    [ -e "$program" ] || [ "${program##*/}" = kvstore ] || continue
    services_can_run "$program" ||
      fail "the services' user ($(service_users | xargs)) cannot run $(readlink -m "$program")," \
        "so nothing was switched. It must be built for this processor, accessible to all users," \
        "and outside home directories. Correct that, or delete $release and install it again."
  done
}

# --- Adding a release -----------------------------------------------------------------------------

# Makes an installation in /opt/kvstore itself a release. Its files stay, because they are in use.
adopt_original() {
  original=$home/releases/original
  mkdir -p "$original/bin" "$original/systemd"
  cp -p "$link" "$original/bin/"
  find "$units" -maxdepth 1 -type f -name 'kvstore*.service' -exec cp {} "$original/systemd/" \;
  switch_to original
}

# Prints the real path of an interpreter, if it passes judge_python.py and the services can run it.
judge_python() {
  "$1" release/judge_python.py "$2" >/dev/null &&
    executable=$("$1" -c 'import os, sys; print(os.path.realpath(sys._base_executable))') &&
    services_can_run "$executable" &&
    echo "$executable"
}

# Prints the interpreter, by the Makefile's rule, which prefers an optimized build.
find_python() {
  if [ -n "${PYTHON:-}" ]; then
    judge_python "$PYTHON" any
    return
  fi
  for wanted in profiled any; do
    for version in 3.15 3 ""; do
      for python in "python$version" "/usr/bin/python$version"; do
        if judge_python "$python" "$wanted" 2>/dev/null; then
          return
        fi
      done
    done
  done
  return 1
}

add_from_clone() {
  git cat-file -e "$ref^{commit}" 2>/dev/null || git fetch --tags
  commit=$(git rev-parse --quiet --verify --short=12 "$ref^{commit}") ||
    fail "$ref is not a tag, a commit or a folder in $home/releases"
  release=$home/releases/$commit${extras:+-$extras}
  [ ! -d "$release/systemd" ] || return 0
  python=$(find_python) ||
    fail "kvstore requires Python 3.15 or newer, with venv, accessible to all users and outside" \
      "home directories; install it, or set PYTHON to its path"
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  git archive "$commit" | tar -xC "$source"
  "$python" -m venv --clear "$release"
  "$release/bin/pip" install -r "$source/requirements.lock"
  "$release/bin/pip" install --no-build-isolation -c "$source/requirements.lock" "$source${extras:+[$extras]}"
  "$release/bin/kvstore" --version
  echo "$extras" >"$release/extras"
  # The folder of units marks the release as complete.
  cp -R "$source/deploy/systemd" "$release/systemd.new"
  sync -f "$release"
  mv "$release/systemd.new" "$release/systemd"
}

add_from_archive() {
  read -r name <"$here/RELEASE"
  release=$home/releases/$name
  [ ! -d "$release/systemd" ] || return 0
  partial=$home/partial
  trap 'rm -rf "$partial"' EXIT
  rm -rf "$partial"
  copy -RP "$here/$name" "$partial"
  # The archive may have been unpacked with a strict umask.
  chmod -R go=rX "$partial"
  sync -f "$partial"
  mv -T "$partial" "$release"
}

# --- Switching ------------------------------------------------------------------------------------

switch_to() {
  ln -sfn "$home/releases/$1/bin/kvstore" "$link.new"
  mv -f "$link.new" "$link"
}

# Usage: put MODE PATH <CONTENT. An interruption leaves no partial file under that name.
put() {
  (umask 077 && cat >"$2.new")
  chmod "$1" "$2.new"
  sync "$2.new"
  mv -f "$2.new" "$2"
}

# Puts the command on the PATH, unless another installation is there.
link_command() {
  shortcut=$root/usr/local/bin/kvstore
  if [ -w "${shortcut%/*}" ] && [ ! -e "$shortcut" ] && [ ! -L "$shortcut" ]; then
    ln -s "$link" "$shortcut"
  fi
}

# Succeeds if a unit equals that of an installed release, or of a commit.
is_unedited() {
  for shipped in "$home"/releases/*/systemd/"${1##*/}"; do
    # The units of "original" are copies of the machine's own.
    [ "${shipped%/systemd/*}" != "$home/releases/original" ] || continue
    if cmp -s "$shipped" "$1"; then
      return 0
    fi
  done
  is_clone && git cat-file -e "$(git hash-object "$1")"
}

backup_settings_are_in_use() {
  grep -Eqrs '^([^#;]*[ "=])?BACKUP_(TO|OPTIONS) *= *[^ ]' \
    "$root/etc/default/kvstore-backup" "$units/kvstore-backup.service.d"
}

update_units() {
  for new in "$release"/systemd/*.service; do
    unit=$units/${new##*/}
    if [ ! -f "$unit" ] || cmp -s "$new" "$unit"; then
      continue
    elif ! is_unedited "$unit"; then
      warn "kept your edited $unit; compare it with $new"
    else
      put 644 "$unit" <"$new"
    fi
  done
}

warn_about_ignored_backup_settings() {
  unit=$units/kvstore-backup.service
  if [ -f "$unit" ] && ! grep -q BACKUP_TO "$unit" && backup_settings_are_in_use; then
    warn "$unit ignores BACKUP_TO and BACKUP_OPTIONS; replace it with a current release's unit"
  fi
}

# Succeeds if a service is enabled or running.
is_in_use() {
  ls "$units"/*.wants/"$1.service" >/dev/null 2>&1 ||
    { [ -z "$root" ] && systemctl --quiet is-active "$1" 2>/dev/null; }
}

# Prints the backup service's KVSTORE_ variables, without quotes.
backup_variables() {
  grep -Es '^KVSTORE_[A-Z_]+=' "$root/etc/default/kvstore-backup" | sed -E "s/=([\"'])(.*)\\1\$/=\\2/"
}

# Succeeds if the backup service has a key, or is meant to write plaintext.
backup_encryption_is_chosen() {
  client=$(backup_variables | sed -n 's/^KVSTORE_CONFIG=//p' | tail -n1)
  [ -f "$root${client%/*}/backup.pub" ] ||
    grep -EqRs '^[^#;]*(--encrypt-to|--plaintext|KVSTORE_BACKUP_PLAINTEXT="?(true|1))' \
      "$root/etc/default/kvstore-backup" "$units/kvstore-backup.service" "$units/kvstore-backup.service.d"
}

# Succeeds if this machine's member is encrypted, or if the cluster rejects a backup without a key.
store_is_encrypted() {
  grep -EiqRs '^[^#]*encryption.key.file *[:= ] *[^ ]' \
    "$root/etc/kvstore/kvstore.yaml" "$root/etc/default/kvstore" "$units/kvstore.service.d" && return
  backup_variables | (
    while IFS= read -r assignment; do export "${assignment?}"; done
    "$release/bin/kvstore" backup --dry-run --to="$home" 2>&1
  ) | grep -q -e --plaintext
}

check_backup_job() {
  if is_in_use kvstore-backup && ! backup_encryption_is_chosen &&
    "$release/bin/kvstore" backup --help | grep -q -e --plaintext && store_is_encrypted; then
    fail "the store is encrypted at rest, and kvstore-backup has no key, so its backups would fail." \
      "Nothing was switched. In /etc/default/kvstore-backup, add --encrypt-to=PUBLIC_KEY to" \
      "BACKUP_OPTIONS, or add the line KVSTORE_BACKUP_PLAINTEXT=true. Then run this again."
  fi
}

# After the switch, a crash or a reboot starts the new release. A dry run that also fails with the
# current release says nothing against the new one.
check_member() {
  dry_run=$release/systemd/dry-run.sh
  if [ -d "$root/run/systemd/system" ] && is_in_use kvstore &&
    ! errors=$(sh "$dry_run" "$release/bin/kvstore" 2>&1) &&
    sh "$dry_run" "$link" >/dev/null 2>&1; then
    printf '%s\n' "$errors" >&2
    fail "the member could not start with ${release##*/}, so nothing was switched." \
      "Correct the errors above, and run this again."
  fi
}

# --- Setting up a service -------------------------------------------------------------------------

check_folder() {
  [ -f "$folder/$config" ] ||
    fail "$folder has no $config; --member needs a member's folder from 'kvstore init', and" \
      "--gateway and --backup need one from 'kvstore init client'"
  if [ -n "$(ls -A "$folder/data" 2>/dev/null)" ]; then
    fail "the unit would not use $folder/data; stop the member, and move it to /var/lib/kvstore"
  fi
}

create_user() {
  if is_root && [ -z "$root" ] && ! getent passwd "$user" >/dev/null; then
    getent group "$user" >/dev/null || groupadd --system "$user"
    useradd --system --gid "$user" --home-dir "/var/lib/$user" --shell /usr/sbin/nologin "$user"
  fi
}

# Copies all files or none, so that two members' keys and settings are never mixed.
copy_folder() {
  if [ -z "$(ls -A "$directory")" ]; then
    partial=$(mktemp -d "$directory.XXXXXX")
    trap 'rm -rf "$partial"' EXIT
    copy -RL "$folder/." "$partial"
    chmod -R go= "$partial"
    give_to_user "$partial"
    sync -f "$partial"
    mv -T "$partial" "$directory" || fail "copy the files to $directory, and pass that folder"
    echo "Copied $folder to $directory. It has private keys or a token, so delete spare copies."
  elif [ "$folder" = "$(readlink -f "$directory")" ]; then
    give_to_user "$folder"
  else
    for file in "$folder"/*; do
      if [ -f "$file" ] && ! cmp -s "$file" "$directory/${file##*/}"; then
        warn "did not copy $file, because $directory already has other files; compare the folders"
      fi
    done
  fi
}

give_to_user() {
  [ -n "$root" ] || chown -R "$user:$user" "$1"
}

default_settings() {
  case $service in
    kvstore)
      echo "KVSTORE_CONFIG_FILE=/etc/kvstore/$config"
      echo "KVSTORE_NAME="
      ;;
    kvstore-gateway)
      echo "KVSTORE_CONFIG=/etc/$service/$config"
      echo "GATEWAY_OPTIONS=--listen=127.0.0.1:8080 --listen-dns=127.0.0.1:8600 --dns-zone=kv.internal"
      ;;
    *) echo "KVSTORE_CONFIG=/etc/$service/$config" ;;
  esac
}

set_up_service() {
  directory=$root/etc/$service
  settings=$root/etc/default/$service
  unit=$units/$service.service
  mkdir -p "$units" "${settings%/*}"
  if [ ! -e "$directory" ]; then
    mkdir -m 700 "$directory"
    give_to_user "$directory"
  fi
  [ -z "$folder" ] || copy_folder
  if [ ! -e "$settings" ]; then
    default_settings | put 600 "$settings"
  elif ! grep -q "/etc/$service/$config" "$settings"; then
    warn "kept $settings, which does not use $directory; add these lines: $(default_settings | xargs)"
  fi
  [ -e "$unit" ] || put 644 "$unit" <"$release/systemd/$service.service"
  echo "Set up $service.service, without enabling or starting it. Its settings are in $settings."
}

# --- Main -----------------------------------------------------------------------------------------

service='' folder=''
case ${1:-} in
  --member) service=kvstore user=kvstore config=kvstore.yaml ;;
  --gateway) service=kvstore-gateway user=kvstore-gateway config=client.yaml ;;
  --backup) service=kvstore-backup user=kvstore config=client.yaml ;;
  -h | --help) usage && exit ;;
  -*) fail "unknown option $1; see $0 --help" ;;
esac
case ${2:-} in
  -*) fail "$2 must be the only option, and come first; see $0 --help" ;;
esac
[ $# -le 2 ] || fail "too many arguments; see $0 --help"
if [ -n "$service" ]; then
  if [ $# = 2 ]; then
    folder=$(readlink -m "$2")
    check_folder
  fi
  set --
fi
if is_clone; then
  cd "$here/../.."
fi

if ! mkdir -p "$home/bin" "$home/releases" || [ ! -w "$home/bin" ]; then
  fail "cannot write to $home; run this as root"
fi
if [ -f "$link" ] && [ ! -L "$link" ]; then
  adopt_original
fi
previous=$(readlink "$link" || true)
previous=${previous%/bin/kvstore}
extras=${2-$(cat "$previous/extras" 2>/dev/null || true)}

ref=${1:-HEAD} is_rollback=false
name=${ref#"$home"/releases/}
name=${name%/}
if [ $# = 1 ] && [ -d "$home/releases/$name/systemd" ]; then
  release=$home/releases/$name is_rollback=true
elif [ $# = 0 ] && is_archive; then
  add_from_archive
elif [ -n "$service" ] && [ -n "$previous" ]; then
  release=$previous
elif is_clone; then
  add_from_clone
else
  fail "expected an option or the name of a folder in $home/releases; see $0 --help"
fi

[ -z "$service" ] || create_user
check_release
[ "$release" = "$previous" ] || check_backup_job
# After finalizing, a rollback comes before the restore that lets the member start.
[ "$release" = "$previous" ] || $is_rollback || check_member
switch_to "${release##*/}"
# This copy outlasts the unpacked archive, and a rollback to a release with an older script.
put 755 "$home/install.sh" <"$here/${0##*/}"
if [ -f "$release/systemd/dry-run.sh" ]; then
  put 755 "$home/dry-run.sh" <"$release/systemd/dry-run.sh"
fi
if is_archive; then
  link_command
fi
update_units
[ -z "$service" ] || set_up_service
warn_about_ignored_backup_settings
if [ -d "$root/run/systemd/system" ]; then
  systemctl daemon-reload
fi

echo "Switched to $release. Running programs use it after their next restart."
if [ -n "$previous" ] && [ "$previous" != "$release" ]; then
  script=$home/install.sh
  if is_clone; then
    script=$0
  fi
  echo "To roll back: $script ${previous##*/}"
fi
