{{- with $name := .Values.search.secret }}
{{- $labels := include "tigerchat.labels" (list $ "search") }}
---
# The edges forward searches here.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  labels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/instance: {{ quote $.Release.Name }} }
spec:
  selector: {{ $labels }}
  ports:
    - { name: search, port: 7895 }
    - { name: admin, port: 7880 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
spec:
  # One process has the indexes.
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
        - name: search
          image: {{ include "tigerchat.image" $ }}
          command: [tigerchat-search, run, --config, /etc/tigerchat-search/search.toml]
          env:
            - { name: TIGERCHAT_LOG_FORMAT, value: json }
            - { name: TIGERCHAT_INDEX_DATA, value: /var/lib/tigerchat-search }
            - { name: TIGERCHAT_INDEX_LISTEN, value: "[::]:7895" }
          ports:
            - { name: search, containerPort: 7895 }
            - { name: admin, containerPort: 7880 }
          # With a probe of /readyz, one tenant's rebuild would stop the searches of all.
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          resources: {{- toYaml $.Values.search.resources | nindent 12 }}
          {{- include "tigerchat.confined" $ | nindent 10 }}
          volumeMounts:
            - { name: config, mountPath: /etc/tigerchat-search, readOnly: true }
            - { name: data, mountPath: /var/lib/tigerchat-search }
      volumes:
        - name: config
          secret: { secretName: {{ quote $name }}, defaultMode: 288 } # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "tigerchat.claim" (list $.Values.search.storageSize $.Values.storage.className) | nindent 8 }}
{{- end }}
