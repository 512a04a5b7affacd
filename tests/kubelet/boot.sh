#!/bin/bash
# Boots the node. Only node.sh runs this, inside the new namespaces.
set -euo pipefail
[[ $PPID == 1 && $(</proc/1/comm) == catatonit && -z $(ip route) && ${STATE:-} ]] || { echo "Use node.sh up." >&2; exit 1; }
export HOME=$STATE/home TMPDIR=$STATE/tmp KUBECONFIG=$STATE/kubeconfig
NODE=10.244.0.1 PODS=10.244.0.0/22 SERVICES=10.96.0.0/16 DNS=10.96.0.10

daemon() { "$@" >>"$STATE/log/$1.log" 2>&1 & }
await() {
    local end=$((SECONDS + 240))
    until "$@" >/dev/null 2>&1; do ((SECONDS < end)) || { echo "Timed out: $*"; exit 1; }; sleep 1; done
}

confine() {
    local controller setting
    mount --bind "$WORK" "$WORK"
    cd "$STATE"
    mount --bind lib /var/lib
    mount --bind log /var/log
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /dev/shm
    mount --bind /dev/null /dev/kmsg
    echo "nameserver $DNS" >resolv.conf
    mount --bind resolv.conf /etc/resolv.conf

    # Only the node's own cgroups are visible.
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for controller in $CONTROLLERS; do
        mount --mkdir -t cgroup -o "${controller/name=/none,name=}" cgroup "/sys/fs/cgroup/${controller#name=}"
        if [[ $controller == @(cpu|cpu,*) ]]; then
            # Otherwise each thread of Kubernetes weighs half as much as all the pods.
            mkdir "/sys/fs/cgroup/$controller/system"
            echo $$ >"/sys/fs/cgroup/$controller/system/cgroup.procs"
        fi
    done

    # Only the network's sysctls, which belong to the namespace, stay writable.
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    # The kubelet would set these for the whole machine, so it gets private files with the values that it wants.
    for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
        kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
        echo "${setting#*=}" >"sysctl/${setting##*/}"
        mount --bind "sysctl/${setting##*/}" "/proc/sys/${setting%=*}"
    done
    mount -o remount,bind,ro /
    # unshare has cut the ties to the machine's mounts, so this shares them only with the pods.
    mount --make-rshared /
}

# A bridge for the pods, and no way out.
network() {
    hostname node
    ip link set lo up
    ip link add cni0 address 02:00:00:00:00:01 type bridge
    ip address add "$NODE/${PODS#*/}" dev cni0
    ip link set cni0 up
    ip route add $SERVICES dev cni0
    sysctl -q net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
    cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "$PODS", "routes": [{"dst": "$SERVICES"}]}}]}
END
}

control_plane() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens.csv
    openssl genrsa -out accounts.key 2048
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout api.key -out api.crt \
        -subj /CN=kubernetes -addext "subjectAltName=IP:$NODE,IP:10.96.0.1,DNS:kubernetes.default.svc.cluster.local"
    install -m 600 /dev/stdin kubeconfig <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$NODE:6443", certificate-authority: $STATE/api.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END
    daemon etcd --data-dir=etcd --unsafe-no-fsync --log-level=error --listen-peer-urls=http://127.0.0.1:12380 \
        --listen-client-urls=http://127.0.0.1:12379 --advertise-client-urls=http://127.0.0.1:12379
    daemon kube-apiserver --etcd-servers=http://127.0.0.1:12379 --advertise-address=$NODE --bind-address=$NODE \
        --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens.csv --authorization-mode=RBAC \
        --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key \
        --service-account-issuer=https://kubernetes.default.svc.cluster.local --service-cluster-ip-range=$SERVICES \
        --kubelet-preferred-address-types=InternalIP
    await kubectl get --raw=/readyz
    daemon kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=api.crt \
        --service-account-private-key-file=accounts.key --flex-volume-plugin-dir=/var/lib/flex --node-monitor-grace-period=10m
    daemon kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
}

# No process asks for protection from the OOM killer, and the machine's free space evicts nothing.
worker() {
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$WORK/debian/usr/lib/cni"
conf_dir = "$STATE/cni"
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
clusterDNS: [$DNS]
clusterDomain: cluster.local
protectKernelDefaults: true
featureGates: {KubeletInUserNamespace: true}
oomScoreAdj: 0
failSwapOn: false
# A cache would hide a dependency on the API server for the first minutes of a pod.
configMapAndSecretChangeDetectionStrategy: Get
makeIPTablesUtilChains: false
evictionHard: {memory.available: "0%", nodefs.available: "0%", nodefs.inodesFree: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
volumePluginDir: /var/lib/flex
END
    daemon containerd --config=containerd.toml
    await ctr version
    daemon kubelet --config=kubelet.yaml --kubeconfig=kubeconfig --node-ip=$NODE --housekeeping-interval=15s
    await kubectl wait --for=condition=Ready node/node
    daemon kube-proxy --kubeconfig=kubeconfig --proxy-mode=nftables --cluster-cidr=$PODS --oom-score-adj=0 \
        --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
}

# Two servers with separate caches behind one Service, as in most clusters. They forward nothing.
dns() {
    local port
    kubectl apply -n kube-system -f - <<END
apiVersion: v1
kind: Service
metadata: {name: kube-dns}
spec: {clusterIP: $DNS, ports: [{name: dns, port: 53, protocol: UDP}]}
END
    for port in 5301 5302; do
        cat >>Corefile <<END
.:$port {
    bind $NODE
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $KUBECONFIG
        ttl 30
    }
    cache 30
}
END
        kubectl apply -n kube-system -f - <<END
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kube-dns-$port, labels: {kubernetes.io/service-name: kube-dns}}
addressType: IPv4
endpoints: [{addresses: [$NODE]}]
ports: [{name: dns, port: $port, protocol: UDP}]
END
    done
    daemon coredns -conf Corefile
}

# Like a cloud's default disks: bound when a pod first needs them, owned by root, and with lost+found.
volumes() {
    cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END
    for number in {1..60}; do
        install -d -m 700 "volumes/v$number/lost+found"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: v$number}
spec:
  storageClassName: local
  capacity: {storage: 8Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $STATE/volumes/v$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node]}]}]}}
END
    done
}

confine
network
control_plane
worker
dns
volumes | kubectl create -f - >/dev/null
touch ready
wait
