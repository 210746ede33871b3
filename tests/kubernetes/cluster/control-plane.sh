#!/usr/bin/env bash
# The first process of the test Kubernetes, which run.sh starts in new namespaces. It makes the network, starts the
# control plane and the nodes, and creates $STATE/ready when pods can run.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/kubernetes/cluster/common.sh
. "$here/common.sh"

# Makes a token for the given user and group, and prints a kubeconfig with it.
kubeconfig() {
    local user=$1 group=$2 token
    token=$(openssl rand -hex 16)
    echo "$token,$user,$user,$group" >>tokens.csv
    cat <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{ name: test, context: { cluster: test, user: test } }]
clusters: [{ name: test, cluster: { server: "https://$CONTROL_PLANE:6443", certificate-authority: "$STATE/ca.crt" } }]
users: [{ name: test, user: { token: "$token" } }]
END
}

make_credentials() {
    local node certificate=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30)
    local names=DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local
    "${certificate[@]}" -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign
    "${certificate[@]}" -subj /CN=kubernetes -keyout api.key -out api.crt -CA ca.crt -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$CONTROL_PLANE,IP:10.96.0.1,$names"
    openssl genrsa -out service-accounts.key 2048
    kubeconfig admin system:masters >admin.conf
    for node in "${NODES[@]}"; do
        mkdir "node$node"
        kubeconfig "system:node:node$node" system:nodes >"node$node/kubelet.conf"
    done
}

# Makes a bridge between the control plane and the nodes. Nothing links it to the host's network.
make_network() {
    local node
    ip link set lo up
    ip link add bridge0 type bridge
    ip address add "$CONTROL_PLANE/24" dev bridge0
    ip link set bridge0 up
    for node in "${NODES[@]}"; do
        ip netns add "node$node"
        ip link add "veth$node" type veth peer name eth0 netns "node$node"
        ip link set "veth$node" master bridge0 up
        ip route add "$(pods_subnet "$node")" via "$(node_address "$node")"
    done
    # The tests reach Services through the first node's kube-proxy.
    ip route add "$SERVICES_SUBNET" via "$(node_address 1)"
}

start_control_plane() {
    etcd --data-dir etcd --unsafe-no-fsync --log-level warn >log/etcd 2>&1 &
    kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$CONTROL_PLANE" \
        --tls-cert-file api.crt --tls-private-key-file api.key \
        --token-auth-file tokens.csv --authorization-mode Node,RBAC \
        --service-cluster-ip-range "$SERVICES_SUBNET" \
        --service-account-issuer https://kubernetes.default.svc.cluster.local \
        --service-account-key-file service-accounts.key --service-account-signing-key-file service-accounts.key \
        --kubelet-preferred-address-types InternalIP --enable-aggregator-routing >log/apiserver 2>&1 &
    wait_for kubectl get --raw /readyz
    kube-controller-manager --kubeconfig admin.conf --leader-elect=false --secure-port 0 \
        --flex-volume-plugin-dir /run/volume-plugins \
        --root-ca-file ca.crt --service-account-private-key-file service-accounts.key >log/controllers 2>&1 &
    kube-scheduler --kubeconfig admin.conf --leader-elect=false --secure-port 0 >log/scheduler 2>&1 &
}

# Starts CoreDNS with a cache of 30 seconds, as kubeadm does, and makes it the tests' resolver.
start_dns() {
    cat >Corefile <<END
cluster.local {
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG
        ttl 30
    }
    cache 30
}
END
    coredns -conf Corefile >log/dns 2>&1 &
    echo "$!" >dns.pid # for the test that pauses CoreDNS
    printf '%s\n' "nameserver $CONTROL_PLANE" "search cluster.local" "options ndots:5" >resolv.conf
    mount --bind resolv.conf /etc/resolv.conf
}

start_node() {
    (
        enter_cgroups "node$1" >/dev/null
        exec nsenter --net="/run/netns/node$1" unshare "${NEW_NAMESPACES[@]}" "$here/node.sh" "$1"
    ) >"log/node$1" 2>&1 &
}

mount_private_directories
cd "$STATE"
make_credentials
make_network
start_control_plane
start_dns
python3 "$here/addons.py" >log/addons 2>&1 &
for node in "${NODES[@]}"; do start_node "$node"; done
kubectl create --filename "$here/addons.yaml"
wait_for kubectl wait --for=condition=Ready "${NODES[@]/#/node/node}"
wait_for kubectl get serviceaccount default
touch ready
idle
