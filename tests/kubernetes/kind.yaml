# A kind cluster for the tests: three nodes in three zones. README.md says how to use it.
apiVersion: kind.x-k8s.io/v1alpha4
kind: Cluster
networking:
  serviceSubnet: 10.96.0.0/16
nodes:
  - role: control-plane
  - { role: worker, labels: { topology.kubernetes.io/zone: zone1 } }
  - { role: worker, labels: { topology.kubernetes.io/zone: zone2 } }
  - { role: worker, labels: { topology.kubernetes.io/zone: zone3 } }
kubeadmConfigPatches:
  # A renewed Secret must reach its pods before a certificate of a few minutes expires.
  - |
    kind: KubeletConfiguration
    syncFrequency: 15s
