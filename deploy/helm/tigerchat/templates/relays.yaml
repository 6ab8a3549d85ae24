{{- range $name := .Values.relay.secrets }}
{{- $labels := include "tigerchat.labels" (list $ (print "relay." $name)) }}
---
# Only for the ServiceMonitor: a relay has no clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  labels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/instance: {{ quote $.Release.Name }} }
spec:
  clusterIP: None
  selector: {{ $labels }}
  ports:
    - { name: admin, port: 7880 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ quote $name }}
spec:
  replicas: {{ $.Values.relay.replicas }}
  # A pod with an invalid Secret exits within this time, which stops the rollout.
  minReadySeconds: 5
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      {{- if not $.Values.serviceMonitor.enabled }}
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7880" }
      {{- end }}
    spec:
      {{- include "tigerchat.pod" $ | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $labels }}
      containers:
        - name: relay
          image: {{ include "tigerchat.image" $ }}
          command: [tigerchat-relay, run, --config, /etc/tigerchat-relay/relay.toml]
          env:
            - { name: TIGERCHAT_LOG_FORMAT, value: json }
          ports:
            - { name: admin, containerPort: 7880 }
          # A probe of /readyz would let another region's outage block the rollouts of this one.
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          resources: {{- toYaml $.Values.relay.resources | nindent 12 }}
          {{- include "tigerchat.confined" $ | nindent 10 }}
          volumeMounts:
            - { name: config, mountPath: /etc/tigerchat-relay, readOnly: true }
      volumes:
        - name: config
          secret: { secretName: {{ quote $name }}, defaultMode: 288 } # 0440
{{- end }}
