#!/usr/bin/env bash
# The first process of the Kubernetes node with the given number, which control-plane.sh starts in new namespaces.
#
# All nodes share the host's kernel. A comment that begins with "Host:" marks a setting that protects the host.
set -euo pipefail
# shellcheck source=tests/kubernetes/cluster/common.sh
. "$(dirname "$(realpath "$0")")/common.sh"
node=$1

# Host: a kubelet sets these sysctls of the whole kernel unless they have these values. It gets files in their place.
hide_global_sysctls() {
    local setting file
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file=$(mktemp -p /run)
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
}

join_network() {
    local other
    ip link set lo up
    ip address add "$(node_address "$node")/24" dev eth0
    ip link set eth0 up
    ip route add default via "$CONTROL_PLANE"
    for other in "${NODES[@]}"; do
        [ "$other" = "$node" ] || ip route add "$(pods_subnet "$other")" via "$(node_address "$other")"
    done
    echo 1 >/proc/sys/net/ipv4/ip_forward # belongs to this network namespace
}

start_containerd() {
    cat >cni/pods.conflist <<END
{
  "cniVersion": "1.0.0",
  "name": "pods",
  "plugins": [{
    "type": "ptp",
    "ipam": { "type": "host-local", "subnet": "$(pods_subnet "$node")", "routes": [{ "dst": "0.0.0.0/0" }] }
  }]
}
END
    cat >containerd.toml <<END
version = 2
# Host: these plugins would write to /opt, or probe for kernel modules and devices.
disabled_plugins = [
    "io.containerd.internal.v1.opt",
    "io.containerd.snapshotter.v1.aufs",
    "io.containerd.snapshotter.v1.btrfs",
    "io.containerd.snapshotter.v1.devmapper",
    "io.containerd.snapshotter.v1.zfs",
]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:test"
cni = { bin_dir = "$CNI_PLUGINS", conf_dir = "$PWD/cni" }
# Host: the OOM killer spares no pod at the expense of other processes, and no AppArmor profile is loaded.
restrict_oom_score_adj = true
disable_apparmor = true
END
    containerd --config containerd.toml >"../log/containerd$node" 2>&1 &
    wait_for ctr version
}

start_kubelet() {
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# The kubelet is reachable only inside the test's network.
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
clusterDNS: [$CONTROL_PLANE]
clusterDomain: cluster.local
resolvConf: ""
makeIPTablesUtilChains: false
# A renewed Secret must reach its pods before a certificate of a few minutes expires.
syncFrequency: 15s
# The host's free memory and disk must not decide a test.
evictionHard: { memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%" }
imageGCHighThresholdPercent: 100
# Host: the kubelet takes no privilege over other processes, and makes no directory in /usr.
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
volumePluginDir: /var/lib/volume-plugins
END
    kubelet --config kubelet.yaml --kubeconfig kubelet.conf --node-ip "$(node_address "$node")" \
        --node-labels "topology.kubernetes.io/zone=zone$node" >"../log/kubelet$node" 2>&1 &
}

start_proxy() {
    cat >proxy.yaml <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: { kubeconfig: "$KUBECONFIG" }
mode: nftables
clusterCIDR: 10.244.0.0/16
# Host: kube-proxy takes no privilege over other processes, and leaves the kernel's table of connections as it is.
oomScoreAdj: 0
conntrack: { maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s }
END
    kube-proxy --config proxy.yaml >"../log/proxy$node" 2>&1 &
}

mount_private_directories
hostname "node$node"
cd "$STATE/node$node"
mkdir lib log cni
mount --bind lib /var/lib
mount --bind log /var/log
hide_global_sysctls
mount --make-rshared /
join_network
start_containerd
start_kubelet
start_proxy
idle
