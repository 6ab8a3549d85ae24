# The three replicas. See docs/operating/containers.md.
apiVersion: v1
kind: Service
metadata:
  name: tigerchat
spec:
  clusterIP: None
  # A replica becomes ready only after it has reached its peers.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: replica }
  ports:
    - { name: peers, port: 7877 }
    - { name: admin, port: 7880 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tigerchat
spec:
  serviceName: tigerchat
  replicas: 3
  # A new cluster begins when all replicas run. Updates still replace one pod at a time, and wait until it has caught up.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: replica }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: replica }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7880" }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: replica }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: replica }
      containers:
        - name: tigerchat
          image: tigerchat
          envFrom:
            # Created after the first start, so that pods with empty volumes wait, and do not begin an empty cluster.
            - configMapRef: { name: tigerchat-begun, optional: true }
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: TIGERCHAT_STORAGE_DATA_FILE, value: /var/lib/tigerchat/replica.tigerchat }
            - { name: TIGERCHAT_LOG_FORMAT, value: json }
          ports:
            - { name: peers, containerPort: 7877 }
            - { name: admin, containerPort: 7880 }
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          startupProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            # Each pod sees only its own keys.
            - { name: config, mountPath: /etc/tigerchat, subPathExpr: $(POD_NAME), readOnly: true }
            - { name: data, mountPath: /var/lib/tigerchat }
      volumes:
        - name: config
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: tigerchat-0
                  items:
                    - { key: tigerchat.toml, path: tigerchat-0/tigerchat.toml }
                    - { key: node.key, path: tigerchat-0/node.key }
                    - { key: master.key, path: tigerchat-0/master.key }
                    - { key: token.key, path: tigerchat-0/token.key }
                    - { key: tokens, path: tigerchat-0/tokens }
                    - { key: tls.pem, path: tigerchat-0/tls.pem }
                    - { key: tls.key, path: tigerchat-0/tls.key }
              - secret:
                  name: tigerchat-1
                  items:
                    - { key: tigerchat.toml, path: tigerchat-1/tigerchat.toml }
                    - { key: node.key, path: tigerchat-1/node.key }
                    - { key: master.key, path: tigerchat-1/master.key }
                    - { key: token.key, path: tigerchat-1/token.key }
                    - { key: tokens, path: tigerchat-1/tokens }
                    - { key: tls.pem, path: tigerchat-1/tls.pem }
                    - { key: tls.key, path: tigerchat-1/tls.key }
              - secret:
                  name: tigerchat-2
                  items:
                    - { key: tigerchat.toml, path: tigerchat-2/tigerchat.toml }
                    - { key: node.key, path: tigerchat-2/node.key }
                    - { key: master.key, path: tigerchat-2/master.key }
                    - { key: token.key, path: tigerchat-2/token.key }
                    - { key: tokens, path: tigerchat-2/tokens }
                    - { key: tls.pem, path: tigerchat-2/tls.pem }
                    - { key: tls.key, path: tigerchat-2/tls.key }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tigerchat
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: replica }
