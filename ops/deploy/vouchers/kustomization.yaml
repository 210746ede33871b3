# An example deployment of the voucher service, with auto scaling: docs/guides/vouchers-scaling.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [service.yaml, autoscaler.yaml, setup.yaml, bank.yaml]
images:
  - {name: jangbu, newName: localhost/jangbu, newTag: 0.1.0}
configMapGenerator:
  - name: vouchers
    literals:
      # The addresses are those of the release `jangbu` in the namespace `jangbu`.
      - JANGBU_GRPC_ENDPOINTS=jangbu-1.jangbu.svc:7400,jangbu-2.jangbu.svc:7400,jangbu-3.jangbu.svc:7400
      # Add these two lines if the release has read replicas.
      # - JANGBU_READ_ENDPOINTS=jangbu-read.jangbu.svc:7400
      # - JANGBU_READ_TOKEN_FILE=/etc/vouchers/read.token
      - JANGBU_CA=/etc/vouchers/ca.crt
      - JANGBU_TOKEN_FILE=/etc/vouchers/vouchers.token
      - JANGBU_VOUCHERS_SECRET_FILE=/etc/vouchers/vouchers.secret
      # The name in the Host header of the gateway's requests.
      - PUBLIC_HOST=vouchers.example
