# The edges, which clients connect to. All pods share one node's folder. See docs/operating/containers.md.
apiVersion: v1
kind: Service
metadata:
  name: tigerchat-edge
spec:
  type: LoadBalancer
  # Keeps the clients' addresses, which rate limits count by.
  externalTrafficPolicy: Local
  selector: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: edge }
  ports:
    - { name: clients, port: 443, targetPort: clients }
---
# The edges' address in the configuration, at which operator commands reach one of the pods.
apiVersion: v1
kind: Service
metadata:
  name: tigerchat-edges
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: edge }
  ports:
    - { name: peers, port: 7877 }
    - { name: admin, port: 7880 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tigerchat-edge
spec:
  replicas: 2
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: edge }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: edge }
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
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: edge }
      containers:
        - name: tigerchat
          image: tigerchat
          env:
            # An edge has no data file, but keeps its audit log in that folder.
            - { name: TIGERCHAT_STORAGE_DATA_FILE, value: /var/lib/tigerchat/replica.tigerchat }
            - { name: TIGERCHAT_LOG_FORMAT, value: json }
          ports:
            - { name: peers, containerPort: 7877 }
            - { name: clients, containerPort: 7878 }
            - { name: admin, containerPort: 7880 }
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 1Gi }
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
            - { name: config, mountPath: /etc/tigerchat, readOnly: true }
            - { name: data, mountPath: /var/lib/tigerchat }
      volumes:
        - { name: data, emptyDir: {} }
        - name: config
          secret:
            secretName: tigerchat-edge
            defaultMode: 288 # 0440
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tigerchat-edge
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: edge }
