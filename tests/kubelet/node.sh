#!/bin/bash
# A Kubernetes node in its own network, mount, PID, IPC, UTS and cgroup namespaces. Run it as root.
#   [WORK=DIR] node.sh up | down | load | run COMMAND...
set -euo pipefail
HERE=$(dirname "$(realpath "$0")")
WORK=$(realpath "${WORK:-$HERE/../../.make/kubelet}")
export STATE=$WORK/state CONTROLLERS
export PATH=$WORK/debian/usr/bin:$WORK/debian/usr/sbin:$WORK/tools/bin:/usr/sbin:/usr/bin:/sbin:/bin

# The caller's v1 cgroups. The kernel also lists hierarchies that only a container's systemd has mounted.
own_cgroups() {
    local controller path
    while IFS=: read -r _ controller path; do
        [ -z "$controller" ] || [ ! -d "/sys/fs/cgroup/${controller#name=}" ] || echo "$controller:$path"
    done </proc/self/cgroup
}
CONTROLLERS=$(own_cgroups | cut -d: -f1)

# The node's first process. The cgroup proves that the ID has not been reused.
node_pid() {
    local pid
    [ -e "$STATE/pid" ] || return 1
    pid=$(pgrep -P "$(cat "$STATE/pid")") && grep -qx "$pid" "$(head -1 "$STATE/cgroups")/cgroup.procs" && echo "$pid"
}

run() {
    local pid
    pid=$(node_pid) || { echo "The node is not running; see $STATE/log." >&2; return 1; }
    nsenter --target="$pid" --net --mount --pid --uts --ipc env -i -C "$PWD" PATH="$PATH" WORK="$WORK" \
        HOME="$STATE/home" TMPDIR="$STATE/tmp" KUBECONFIG="$STATE/kubeconfig" TEST_OWN_NODE=1 "$@"
}

# Each is a child of the caller's cgroup, so the caller's limits still apply.
create_cgroups() {
    local controller path group
    while IFS=: read -r controller path; do
        group=/sys/fs/cgroup/${controller#name=}${path%/}/kvstore-node-$$
        mkdir "$group"
        echo "$group" >>"$STATE/cgroups"
        case $controller in
        cpuset) for file in cpuset.cpus cpuset.mems; do cat "$group/../$file" >"$group/$file"; done ;;
        cpu | cpu,*) echo 4096 >"$group/cpu.shares" ;; # Otherwise the whole node weighs as much as one process.
        memory) echo 8G >"$group/memory.limit_in_bytes" ;;
        esac
    done < <(own_cgroups)
}

load() { for image in "$WORK"/images/*.tar; do run ctr -n k8s.io images import "$image" >/dev/null; done; }

up() {
    [ "$CONTROLLERS" ] || { echo "This script supports only cgroup v1." >&2; exit 1; }
    down
    rm -rf --one-file-system "$STATE"
    mkdir -p "$STATE"/{log,lib,home,tmp,cni,sysctl,volumes}
    create_cgroups
    (
        while read -r group; do echo $BASHPID >"$group/cgroup.procs"; done <"$STATE/cgroups"
        exec env -i PATH="$PATH" WORK="$WORK" STATE="$STATE" CONTROLLERS="$CONTROLLERS" \
            unshare --net --mount --pid --ipc --uts --cgroup --kill-child --mount-proc catatonit -- bash "$HERE/boot.sh"
    ) </dev/null >"$STATE/log/node.log" 2>&1 &
    echo $! >"$STATE/pid"
    until [ -e "$STATE/ready" ]; do
        kill -0 $! 2>/dev/null || { tail "$STATE/log/node.log" >&2; down; exit 1; }
        sleep 1
    done
    load
    echo "The node is up after $SECONDS s."
}

# Killing the first process of a PID namespace ends all the others, and with them every mount and network.
down() {
    local pid group
    [ -e "$STATE/cgroups" ] || return 0
    if pid=$(node_pid); then
        kill -KILL "$pid"
        timeout 120 tail --pid="$pid" -f /dev/null
    fi
    while read -r group; do [ ! -d "$group" ] || find "$group" -depth -type d -delete; done <"$STATE/cgroups"
    rm -f "$STATE"/{cgroups,pid,ready}
}

case ${1:-} in
up | down | load | run) "$@" ;;
*) sed -n '2,3s/^# //p' "$0" >&2; exit 2 ;;
esac
