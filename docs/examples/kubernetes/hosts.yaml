# For clients.
apiVersion: v1
kind: Service
metadata:
  name: facade
  labels: { app: threefold }
spec:
  selector: { app: threefold }
  ports:
    - { name: http, port: 80, targetPort: http }
---
# Gives each pod a stable name, even before it is ready: the others connect to it while it catches up.
apiVersion: v1
kind: Service
metadata:
  name: hosts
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
  name: host
  labels: { app: threefold }
spec:
  serviceName: hosts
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
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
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
          image: threefold
          args:
            - scripts.cli
            - serve
            - --host=$(POD_NAME).hosts.threefold.svc.cluster.local
            - --peers=host-0.hosts.threefold.svc.cluster.local,host-1.hosts.threefold.svc.cluster.local,host-2.hosts.threefold.svc.cluster.local
            - --secrets=/etc/threefold/secrets
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          ports:
            - { name: http, containerPort: 5000 }
            - { name: metrics, containerPort: 5012 }
          # The probes work with HTTP and with HTTPS.
          startupProbe:
            exec: { command: ["python", "-m", "scripts.launcher.ping", "--alive"] }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            exec: { command: ["python", "-m", "scripts.launcher.ping", "--alive"] }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Unlike /readyz, this also requires the logging node of this pod to be in sync.
          readinessProbe:
            exec: { command: ["python", "-m", "scripts.launcher.ping"] }
            periodSeconds: 5
            timeoutSeconds: 5
          # The service needs a moment to stop sending requests here.
          lifecycle: { preStop: { exec: { command: ["sleep", "3"] } } }
          resources: { requests: { cpu: 200m, memory: 512Mi }, limits: { memory: 1536Mi } }
          volumeMounts:
            - { name: config, mountPath: /etc/threefold/config.toml, subPath: config.toml }
            - { name: secrets, mountPath: /etc/threefold/secrets }
            - { name: tls, mountPath: /etc/threefold/tls } # no subPath, which would hide renewals
            - { name: tmp, mountPath: /tmp }
            - { name: data, mountPath: /data }
      volumes:
        - { name: config, configMap: { name: config } }
        - { name: secrets, secret: { secretName: secrets, defaultMode: 0440 } }
        - { name: tls, secret: { secretName: tls, defaultMode: 0440, optional: true } }
        - { name: tmp, emptyDir: { sizeLimit: 64Mi } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: threefold
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: threefold } }
