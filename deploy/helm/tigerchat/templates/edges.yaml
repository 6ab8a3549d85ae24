{{- $name := print .Release.Name "-edge" }}
{{- $labels := include "tigerchat.labels" (list . "edge") }}
{{- $service := .Values.service }}
{{- $type := $service.type | default (.Values.ingress.enabled | ternary "ClusterIP" "LoadBalancer") }}
{{- $settings := dict "http.http3_public_port" $service.port }}
{{- if and $service.http3 .Values.ingress.enabled (not $service.type) }}{{ fail "an ingress passes no HTTP/3: set service.type too" }}{{ end }}
{{- if $service.http3 }}{{ $_ := set $settings "http.http3" true }}{{ end }}
{{- if .Values.ingress.enabled }}{{ $_ := set $settings "http.trusted_proxies" .Values.ingress.trustedProxies }}{{ end }}
{{- if .Values.tls.secretName }}
  {{- $_ := merge $settings (dict "tls.certificate_file" "/etc/tigerchat-tls/tls.crt" "tls.key_file" "/etc/tigerchat-tls/tls.key") }}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if ne $type "ClusterIP" }}
  # Keeps the clients' addresses, which rate limits count by.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{ $labels }}
  ports:
    - { name: clients, port: {{ $service.port }}, targetPort: clients }
    {{- if $service.http3 }}
    - { name: http3, port: {{ $service.port }}, targetPort: http3, protocol: UDP }
    {{- end }}
---
# The edges' address in the configuration, at which operator commands reach one of the pods.
{{ include "tigerchat.group" (list . "edge" (print $name "s") $name) }}
---
# All pods share one node's folder.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: {{ .Values.edges.replicas }}
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      {{- if not .Values.serviceMonitor.enabled }}
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7880" }
      {{- end }}
    spec:
      {{- include "tigerchat.pod" . | nindent 6 }}
      {{- with (.Values.serviceAccounts).nodes }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add .Values.edges.preStopSeconds 30 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{ $labels }}
            {{- end }}
      containers:
        - name: tigerchat
          {{- include "tigerchat.server" (list . $settings) | nindent 10 }}
          # Without it, SIGTERM closes the port while the Service still sends clients there.
          lifecycle:
            preStop:
              sleep: { seconds: {{ .Values.edges.preStopSeconds }} }
          ports:
            - { name: peers, containerPort: 7877 }
            - { name: clients, containerPort: 7878 }
            {{- if $service.http3 }}
            - { name: http3, containerPort: 7878, protocol: UDP }
            {{- end }}
            - { name: admin, containerPort: 7880 }
          resources: {{- toYaml .Values.edges.resources | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/tigerchat, readOnly: true }
            - { name: data, mountPath: /var/lib/tigerchat }
            {{- if .Values.tls.secretName }}
            # With a subPath, a renewal would not reach the pod.
            - { name: tls, mountPath: /etc/tigerchat-tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: data, emptyDir: {} }
        - name: config
          secret: { secretName: {{ $name }}, defaultMode: 288 } # 0440
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: { secretName: {{ quote . }}, defaultMode: 288 }
        {{- end }}
