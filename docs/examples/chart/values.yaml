# docs/operate/kubernetes.md describes the chart.

# 1 or 3. One host can grow into three with `helm upgrade`.
hosts: 1

# Where the cluster finds the image that docs/examples/Dockerfile builds.
image:
  repository: threefold
  tag: "" # by default the version of the chart; pods get a new image only if its tag is new
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

# The volume of each host. Kubernetes refuses to change these by an upgrade.
persistence:
  size: 10Gi
  storageClass: "" # by default the cluster's
  existingClaim: "" # instead, a PersistentVolumeClaim of yours; only for one host

# The text of config.toml. The chart sets the address, the folder, the engine and the tokens. Nothing is removed without
# a limit of retention, so set one that fits the volume:
#   config: |
#     [storage]
#     retention_gb = 7
config: ""
# Instead, a ConfigMap with a config.toml, which must set [facade] address and [storage] directory, and enables HTTPS.
existingConfigMap: ""

# A Secret with cluster.secret, tokens.toml and collector.token. Without one, the first install makes it.
# Set this with `helm template` and Argo CD, which cannot read the Secret that an earlier run has made.
existingSecret: ""

# Further variables of the hosts, as in a pod; for example the AWS_* of an archive.
env: []
envFrom: []

# Further volumes of the hosts, as in a pod; for example for backups.
extraVolumes: [] # such as { name: backups, persistentVolumeClaim: { claimName: backups } }
extraVolumeMounts: [] # such as { name: backups, mountPath: /backups }

# The account of the hosts; for example for the cloud role of an archive. They do not use the Kubernetes API.
serviceAccount:
  create: false
  name: "" # by default the namespace's account, or with `create` one that is named after the release
  annotations: {}

# Overrides keys of the hosts' securityContext. runAsUser, runAsGroup and fsGroup are 10001.
# null removes a key, but some versions of Helm, such as 4.1.1, ignore it.
podSecurityContext: {}
platformAssignsIds: false # true leaves out those three ids, as OpenShift requires

tls:
  existingSecret: "" # of the type kubernetes.io/tls; enables HTTPS
  caKey: ca.crt # the key in it by which the collector verifies the hosts; "" for a public CA

service:
  type: ClusterIP
  port: 5000

# A host divides 80 % of its memory limit among its tasks. It needs at least 512Mi.
resources:
  requests: { cpu: 200m, memory: 512Mi }
  limits: { memory: 1Gi }

podAnnotations: {}
nodeSelector: {}
tolerations: []
separateNodes: true # three hosts run on three nodes; false only for a trial
networkPolicy: true # except for HTTP, only pods of the namespace can reach the hosts' ports

clusterDomain: cluster.local
# The defaults follow from the name of the release. A host with another name gets another volume.
names:
  statefulSet: ""
  service: ""
  headlessService: ""

collector:
  enabled: true
  # These are the options of `threefold collect`; see docs/use/collect.md.
  journal: false # also the journal of the node
  topic: ""
  since: "" # a duration such as 1d; it applies on each new node, where `now` would lose the first lines
  heartbeat: "" # a duration such as 1m
  drop: [] # queries, such as 'level<=debug'; @service is the whole name of a workload, so try each as a search first
  exclude: [] # patterns, such as /var/log/pods/kube-system_*
  fields: {} # such as { cluster: prod }
  sources: "" # the text of a file for --sources; the pods that none of its sources names are collected as usual
  extraArgs: [] # as the args of a pod, so $(NODE_NAME) is expanded
  # Further folders of the node to mount read-only, for your own patterns and for the targets of symbolic links.
  hostPaths: []
  stateFolder: /var/lib/threefold-collect # on the node; each release has a folder below it
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 256Mi }
  # The logs of pods belong to root. For files of other users, such as Ubuntu's /var/log/syslog, set
  # capabilities: { add: [DAC_READ_SEARCH] }. Under SELinux, add seLinuxOptions: { type: spc_t }.
  securityContext:
    runAsUser: 0
    runAsGroup: 0
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: { drop: [ALL] }
    seccompProfile: { type: RuntimeDefault }
  serviceAccountName: "" # an existing account
  priorityClassName: ""
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: [{ operator: Exists }]
