#!/bin/sh
# Installs a release beside the others, and switches to it. Run it as root, in a clone.
#
#   install.sh [REF [EXTRAS]]    a tag or a commit (default: HEAD), and extras such as backup,tracing
#   install.sh RELEASE           a folder in /opt/kvstore/releases, to roll back
#
# /opt/kvstore/bin/kvstore links to a script that names its own release's Python, so running
# programs keep their files until they restart. DESTDIR moves all paths.
set -eu
umask 022

home=${DESTDIR:-}/opt/kvstore
units=${DESTDIR:-}/etc/systemd/system
link=$home/bin/kvstore
ref=${1:-HEAD}
cd "$(dirname "$0")/../.."

# Makes an installation in /opt/kvstore itself a release. Its files stay, because they are in use.
adopt_original() {
  original=$home/releases/original
  mkdir -p "$original/bin" "$original/systemd"
  cp -p "$link" "$original/bin/"
  find "$units" -maxdepth 1 -type f -name 'kvstore*.service' -exec cp {} "$original/systemd/" \;
  switch_to original
}

build() {
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  git archive "$commit" | tar -xC "$source"
  python3 -m venv --clear "$release"
  "$release/bin/pip" install -r "$source/requirements.lock"
  "$release/bin/pip" install --no-build-isolation -c "$source/requirements.lock" "$source${extras:+[$extras]}"
  "$release/bin/kvstore" --version
  echo "$extras" >"$release/extras"
  # The folder of units marks the release as complete.
  cp -R "$source/deploy/systemd" "$release/systemd.new"
  sync -f "$release"
  mv "$release/systemd.new" "$release/systemd"
}

switch_to() {
  ln -sfn "$home/releases/$1/bin/kvstore" "$link.new"
  mv -f "$link.new" "$link"
}

# Replaces the installed units, except for those that are in no commit because they were edited.
update_units() {
  for new in "$release"/systemd/*.service; do
    unit=$units/${new##*/}
    if [ ! -f "$unit" ] || cmp -s "$new" "$unit"; then
      continue
    elif git cat-file -e "$(git hash-object "$unit")"; then
      install -m 644 "$new" "$unit"
    else
      echo "warning: kept your edited $unit; compare it with $new" >&2
    fi
  done
  systemctl daemon-reload
}

mkdir -p "$home/bin" "$home/releases"
if [ -f "$link" ] && [ ! -L "$link" ]; then
  adopt_original
fi
previous=$(readlink "$link" || true)
previous=${previous%/bin/kvstore}
extras=${2-$(cat "$previous/extras" 2>/dev/null || true)}

name=${ref#"$home"/releases/}
name=${name%/}
if [ $# -gt 1 ] || [ ! -d "$home/releases/$name/systemd" ]; then
  git cat-file -e "$ref^{commit}" 2>/dev/null || git fetch --tags
  commit=$(git rev-parse --quiet --verify --short=12 "$ref^{commit}") || {
    echo "error: $ref is not a tag, a commit or a folder in $home/releases" >&2
    exit 1
  }
  name=$commit${extras:+-$extras}
fi
release=$home/releases/$name
[ -d "$release/systemd" ] || build
switch_to "$name"
update_units

echo "Switched to $release. Running programs use it after their next restart."
if [ -n "$previous" ] && [ "$previous" != "$release" ]; then
  echo "To roll back: $0 ${previous##*/}"
fi
