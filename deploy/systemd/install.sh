#!/bin/sh
# Installs a release beside the others, and switches to it. Run it as root, in a clone.
#
#   install.sh [REF [EXTRAS]]    a tag or a commit (default: HEAD), and extras such as backup,tracing
#   install.sh RELEASE           a folder in /opt/kvstore/releases, to roll back
#
# /opt/kvstore/bin/kvstore links to a script that names its own release's Python, so running
# programs keep their files until they restart. DESTDIR moves all paths, and PYTHON chooses the
# interpreter.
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

# Prints the interpreter, by the Makefile's rule: the newest one, preferring an optimized build.
find_python() {
  if [ -n "${PYTHON:-}" ]; then
    "$PYTHON" release/judge_python.py any && command -v "$PYTHON"
    return
  fi
  for wanted in profiled any; do
    for version in 3.14 3.13 3.12 3.11 3 ""; do
      for python in "python$version" "/usr/bin/python$version"; do
        if "$python" release/judge_python.py "$wanted" >/dev/null 2>&1; then
          command -v "$python"
          return
        fi
      done
    done
  done
  return 1
}

build() {
  python=$(find_python) || {
    echo "error: kvstore requires Python 3.11 or newer, with venv; install it, or set PYTHON to its path" >&2
    exit 1
  }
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
