{{- range $name := .Values.matrix.secrets }}
{{- $labels := include "tigerchat.labels" (list $ (print "matrix." $name)) }}
---
# The homeserver sends its transactions here.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  labels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/instance: {{ quote $.Release.Name }} }
spec:
  selector: {{ $labels }}
  ports:
    - { name: homeserver, port: 7893 }
    - { name: admin, port: 7880 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
spec:
  # One process has the database.
  replicas: 1
  serviceName: {{ quote $name }}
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
      containers:
        - name: matrix
          image: {{ include "tigerchat.image" $ }}
          command: [tigerchat-matrix, run]
          env:
            - { name: TIGERCHAT_LOG_FORMAT, value: json }
            - { name: TIGERCHAT_MATRIX_CONFIG, value: /etc/tigerchat-matrix/config.toml }
            - { name: TIGERCHAT_MATRIX_DATA, value: /var/lib/tigerchat-matrix }
            - { name: TIGERCHAT_MATRIX_LISTEN, value: "[::]:7893" }
          ports:
            - { name: homeserver, containerPort: 7893 }
            - { name: admin, containerPort: 7880 }
          # It is ready only once the homeserver reaches it, so a probe of /readyz would keep it out of its Service forever.
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          resources: {{- toYaml $.Values.matrix.resources | nindent 12 }}
          {{- include "tigerchat.confined" $ | nindent 10 }}
          volumeMounts:
            - { name: config, mountPath: /etc/tigerchat-matrix, readOnly: true }
            - { name: data, mountPath: /var/lib/tigerchat-matrix }
      volumes:
        - name: config
          secret: { secretName: {{ quote $name }}, defaultMode: 288 } # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "tigerchat.claim" (list $.Values.matrix.storageSize $.Values.storage.className) | nindent 8 }}
{{- end }}
