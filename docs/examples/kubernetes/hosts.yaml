# `make manifests` writes this file from ../chart and values.yaml.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: threefold
  namespace: "threefold"
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: threefold } }
---
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: "facade"
  namespace: "threefold"
  labels: { app: threefold }
spec:
  type: ClusterIP
  selector: { app: threefold }
  ports:
    - { name: http, port: 80, targetPort: http }
---
# Gives each pod a stable name, even before it is ready: the others connect to it while it catches up.
apiVersion: v1
kind: Service
metadata:
  name: "hosts"
  namespace: "threefold"
  labels: { app: threefold }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: threefold }
  ports:
    - { name: metrics, port: 5012 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "host"
  namespace: "threefold"
  labels: { app: threefold }
spec:
  serviceName: "hosts"
  replicas: 3
  # Start all pods at once: after an outage, any of them may have the latest messages. An update still replaces one pod
  # at a time, and waits until it is in sync.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: threefold } }
  template:
    metadata:
      labels: { app: threefold }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      # A dead DNS server must not delay a reconnect for long.
      dnsConfig: { options: [{ name: timeout, value: "1" }, { name: attempts, value: "1" }] }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: threefold } }
      terminationGracePeriodSeconds: 60
      containers:
        - name: threefold
          image: "threefold:0.12.0"
          imagePullPolicy: IfNotPresent
          args:
            - scripts.cli
            - serve
            - --host=$(POD_NAME).hosts.threefold.svc.cluster.local
            - --peers=host-0.hosts.threefold.svc.cluster.local,host-1.hosts.threefold.svc.cluster.local,host-2.hosts.threefold.svc.cluster.local
            - --engine=embedded # Hazelcast needs fixed IP addresses, which pods do not have
            - --secrets=/etc/threefold/secrets
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: THREEFOLD_PLAIN_HTTP, value: "true" } # Without a certificate, an ingress ends TLS.
            # New pods wait for the log instead of founding an empty one. An older image would refuse --founder.
            - { name: THREEFOLD_FOUNDER, value: host-0.hosts.threefold.svc.cluster.local }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          ports:
            - { name: http, containerPort: 5000 }
            - { name: metrics, containerPort: 5012 }
          startupProbe:
            tcpSocket: { port: http }
            periodSeconds: 1
            failureThreshold: 600
          # This also asks the logging node. It starts Python, so it runs seldom.
          livenessProbe:
            exec: { command: ["python", "-m", "scripts.launcher.ping", "--alive"] }
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 3
          readinessProbe:
            # Unlike /readyz, this also requires the logging node of this pod to be in sync.
            exec: { command: ["python", "-m", "scripts.launcher.ping"] }
            periodSeconds: 5
            timeoutSeconds: 5
          # The service needs a moment to stop sending requests here.
          lifecycle: { preStop: { exec: { command: ["sleep", "3"] } } }
          resources: {"limits":{"memory":"1536Mi"},"requests":{"cpu":"200m","memory":"512Mi"}}
          volumeMounts:
            - { name: config, mountPath: /etc/threefold/config.toml, subPath: config.toml }
            - { name: secrets, mountPath: /etc/threefold/secrets }
            - { name: tls, mountPath: /etc/threefold/tls } # no subPath, which would hide renewals
            - { name: tmp, mountPath: /tmp }
            - { name: data, mountPath: /data }
      volumes:
        - { name: config, configMap: { name: "config" } }
        - name: secrets
          secret:
            secretName: "secrets"
            defaultMode: 288 # 0440
            items: [{ key: cluster.secret, path: cluster.secret }, { key: tokens.toml, path: tokens.toml }]
        - { name: tls, secret: { secretName: "tls", defaultMode: 288, optional: true } }
        - { name: tmp, emptyDir: { sizeLimit: 64Mi } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
