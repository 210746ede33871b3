# A small cluster for trials and tests, which also fits on one machine:
#
#   helm install jangbu ops/deploy/helm --values ops/deploy/helm/values-small.yaml --wait
#
# Its memory is far too small for the default quotas, so don't keep real books in it.
voters:
  resources: &node
    requests: { cpu: 50m, memory: 128Mi }
    limits: { memory: 1Gi }
  storage: { size: 4Gi }
  spread: preferred
readReplicas:
  resources: *node
  storage: { size: 4Gi }
  scaleDownStabilizationSeconds: 30
toolbox: &small
  resources:
    requests: { cpu: 10m, memory: 32Mi }
controller:
  <<: *small
  canarySeconds: 20
backup: *small
console: *small
publisher: *small
