apiVersion: v2
name: jangbu
description: A replicated ledger for payments, with a controller that bootstraps, repairs and upgrades its cluster
type: application
version: 0.1.0
appVersion: 0.1.0
# The chart needs sidecar containers, a StatefulSet that counts from 1, and the `sleep` action of `preStop`.
kubeVersion: ">=1.31.0-0"
