# The values of ../chart that give the manifests in this folder, for the release and the namespace `threefold`.
# Running clusters depend on these names, because their volumes and hosts are named after them.
hosts: 3
names: { statefulSet: host, service: facade, headlessService: hosts }
service: { port: 80 }
resources: { limits: { memory: 1536Mi } }
existingConfigMap: config # kustomization.yaml makes it, and the next one
existingSecret: secrets
tls: { existingSecret: tls } # optional; config.toml says how to use it
collector: { enabled: false } # the namespace allows no pod to read the files of its node
