# The objects by which Kubernetes finds the volumes and the metrics of addons.py.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local
  annotations: { storageclass.kubernetes.io/is-default-class: "true" }
provisioner: test/local
volumeBindingMode: WaitForFirstConsumer
# Kubernetes then accepts a larger request. The volumes are directories, so nothing has to grow.
allowVolumeExpansion: true
---
apiVersion: v1
kind: Service
metadata: { name: metrics, namespace: kube-system }
spec:
  ports: [{ port: 443 }]
---
apiVersion: v1
kind: Endpoints
metadata: { name: metrics, namespace: kube-system }
subsets:
  - addresses: [{ ip: 10.200.0.1 }]
    ports: [{ port: 4443 }]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: { name: v1beta1.metrics.k8s.io }
spec:
  group: metrics.k8s.io
  version: v1beta1
  service: { name: metrics, namespace: kube-system }
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 100
