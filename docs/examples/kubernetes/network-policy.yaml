# `make manifests` writes this file from ../chart and values.yaml.
---
# Only pods of this namespace reach nodes and registries; everybody reaches the HTTP port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: threefold
  namespace: "threefold"
spec:
  podSelector: { matchLabels: { app: threefold } }
  policyTypes: [Ingress]
  ingress:
    - from: [{ podSelector: {} }]
    - ports: [{ port: 5000 }]
