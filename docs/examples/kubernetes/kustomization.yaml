# Run `threefold keys init docs/examples/kubernetes/keys` first, and keep that folder out of version control.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: threefold
resources:
  - namespace.yaml
  - network-policy.yaml
  - hosts.yaml

# Where the cluster finds the image that docs/examples/Dockerfile builds.
images:
  - name: threefold
    newName: registry.example.com/threefold
    newTag: 0.12.0

configMapGenerator:
  - name: config
    files: [config.toml]

secretGenerator:
  - name: secrets
    files: [keys/cluster.secret, keys/tokens.toml]
