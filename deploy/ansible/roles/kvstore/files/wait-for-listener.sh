#!/bin/sh
# Usage: wait-for-listener.sh UNIT OPTION SECONDS
# Waits until a unit's own process listens on the address in an option, and prints that address, or
# nothing if the process has no such option. A response proves less, because any program may have
# the port. Exits with 3 if the process has exited and another program has its port.
set -eu
unit=$1 option=$2 polls=$(($3 * 5))

# Prints the inodes of the sockets that listen on $address, or on every address with its port.
listeners() {
  host=${address%:*}
  host=$(echo "${host##*/}" | awk -F. '
    /^[1-9][0-9]*\.[0-9.]+$/ { printf "(0+|%02X%02X%02X%02X)", $4, $3, $2, $1; next } { print ".*" }')
  cat /proc/net/tcp /proc/net/tcp6 2>/dev/null |
    awk -v local="^$host:$(printf %04X "${address##*:}")\$" '$4 == "0A" && $2 ~ local { print $10 }'
}

# Prints the first process among the arguments, which are folders in /proc, that has such a socket.
owner() {
  for inode in $(listeners); do
    for process; do
      if [ -n "$(find "$process/fd" -lname "socket:?$inode?" -print -quit 2>/dev/null)" ]; then
        echo "$process"
        return
      fi
    done
  done
}

# Prints a process and its descendants, because an edited unit may start kvstore through a wrapper.
family() {
  echo "/proc/$1"
  # shellcheck disable=SC2013  # The files list words.
  for child in $(cat "/proc/$1"/task/*/children 2>/dev/null); do
    family "$child"
  done
}

pid='' address='' sightings=0
while [ $((polls -= 1)) -ge 0 ]; do
  previous=$pid
  pid=$(systemctl show --value --property=MainPID "$unit")
  if [ "$pid" != "$previous" ]; then
    if [ -n "$address" ]; then
      other=$(owner /proc/[0-9]*)
      if [ -n "$other" ] && ! family "$pid" | grep -qx "$other"; then
        echo "It cannot listen on $address, because $(cat "$other/comm") (process ${other##*/}) has that port." >&2
        exit 3
      fi
    fi
    address='' sightings=0
  fi
  arguments=$(tr '\0' '\n' 2>/dev/null <"/proc/$pid/cmdline" || true)
  if [ -n "$arguments" ]; then
    address=$(printf '%s\n' "$arguments" | sed -n "/^$option\$/ { n; p; }; s/^$option=//p" | tail -n1)
    address=${address%%,*}
    address=${address%/}
    if [ -z "$address" ]; then
      # A new process has systemd's arguments at first.
      [ $((sightings += 1)) -lt 10 ] || exit 0
    else
      # shellcheck disable=SC2046  # The paths have no spaces.
      if [ -n "$(owner $(family "$pid"))" ]; then
        echo "$address"
        exit 0
      fi
    fi
  fi
  sleep 0.2
done
echo "$unit is not listening after $3 seconds." >&2
exit 1
