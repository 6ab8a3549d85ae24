{{/* The labels of a component. Takes (list $ COMPONENT). */}}
{{- define "tigerchat.labels" -}}
{{- $release := (first .).Release.Name -}}
{ app.kubernetes.io/name: tigerchat, app.kubernetes.io/component: {{ last . }}
{{- /* A selector cannot change, and those of the plain manifests have no instance. */ -}}
{{- if ne $release "tigerchat" }}, app.kubernetes.io/instance: {{ quote $release }}{{ end }} }
{{- end }}

{{- define "tigerchat.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | toJson | trimAll "\"" }}
{{- end }}

{{/* The zone of a node with storage.classByZone. Takes (list $ ORDINAL). */}}
{{- define "tigerchat.zone" -}}
{{- $zones := (first .).Values.zones -}}
{{- if not $zones }}{{ fail "storage.classByZone needs zones" }}{{ end -}}
{{ index $zones (mod (last .) (len $zones)) }}
{{- end }}

{{/* Takes (list SIZE CLASS). */}}
{{- define "tigerchat.claim" -}}
accessModes: [ReadWriteOnce]
{{- with last . }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ first . }} }
{{- end }}

{{- define "tigerchat.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "tigerchat.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* What the containers of nodes and edges share. It ends in the list `env`. Takes (list $ SETTINGS). */}}
{{- define "tigerchat.server" -}}
{{- $root := first . -}}
image: {{ include "tigerchat.image" $root }}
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
{{ include "tigerchat.confined" . }}
env:
  {{- /* An edge has no data file, but keeps its audit log in that folder. */}}
  {{- $settings := merge (dict "storage.data_file" "/var/lib/tigerchat/replica.tigerchat" "log.format" "json") (last .) }}
  {{- with $root.Values.shards }}{{ $_ := set $settings "cluster.shards" . }}{{ end }}
  {{- with $root.Values.search.secret }}{{ $_ := merge $settings (dict "search.url" (print "http://" . ":7895") "search.allow_http" true) }}{{ end }}
  {{- range $key, $value := $root.Values.settings }}
    {{- if kindIs "map" $value }}
      {{- range $name, $inner := $value }}{{ $_ := set $settings (print $key "." $name) $inner }}{{ end }}
    {{- else }}{{ $_ := set $settings $key $value }}{{ end }}
  {{- end }}
  {{- range $key, $value := $settings }}
  {{- if regexMatch "^(listen|nodes|tenants)[.]" $key }}{{ fail (print "settings cannot change " $key ": ports are fixed, and tables are in the Secrets") }}{{ end }}
  {{- /* Helm reads numbers as floats, and would print a million as 1e+06. */}}
  {{- $text := kindIs "float64" $value | ternary (toJson $value) (join "," $value) }}
  {{- if and (hasSuffix "_file" $key) $text (not (isAbs $text)) }}{{ $text = print "/etc/tigerchat/" $text }}{{ end }}
  - { name: TIGERCHAT_{{ $key | replace "." "_" | upper }}, value: {{ quote $text }} }
  {{- end }}
  {{- range $root.Values.env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* A component's headless Service and disruption budget. Takes (list $ COMPONENT SERVICE BUDGET). */}}
{{- define "tigerchat.group" -}}
{{- $labels := include "tigerchat.labels" (slice . 0 2) -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ index . 2 }}
  labels: { app.kubernetes.io/name: tigerchat, app.kubernetes.io/instance: {{ quote (first .).Release.Name }} }
spec:
  clusterIP: None
  # A node becomes ready only after it has reached its peers.
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports:
    - { name: peers, port: 7877 }
    - { name: admin, port: 7880 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ index . 3 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
{{- end }}
