{{- $name := .Release.Name }}
{{- $labels := include "tigerchat.labels" (list . "replica") }}
{{- $nodes := int .Values.nodes }}
{{- if and (gt $nodes 7) (not .Values.shards) }}{{ fail "more than 7 nodes need shards" }}{{ end }}
{{- if eq $nodes 2 }}{{ fail "2 nodes cannot lose either: use 1 or 3" }}{{ end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" $name) }}{{ fail "the release's name must begin with a letter and have no dot" }}{{ end }}
{{- include "tigerchat.group" (list . "replica" $name $name) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $nodes }}
  # A new cluster begins when all replicas run. Updates still replace one pod at a time, and wait until it has caught up.
  podManagementPolicy: Parallel
  minReadySeconds: 5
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
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $labels }}
        {{- with .Values.zones }}
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions: [{ key: topology.kubernetes.io/zone, operator: In, values: {{ toJson . }} }]
        {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if and .Values.zones (not .Values.storage.classByZone) }}
          minDomains: {{ len .Values.zones }}
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector:
            matchLabels: {{ $labels }}
      containers:
        - name: tigerchat
          {{- include "tigerchat.server" (list . dict) | nindent 10 }}
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          envFrom:
            # Created after the first start, so that pods with empty volumes wait, and do not begin an empty cluster.
            - configMapRef: { name: {{ $name }}-begun, optional: true }
          ports:
            - { name: peers, containerPort: 7877 }
            - { name: admin, containerPort: 7880 }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            # Each pod sees only its own keys.
            - { name: config, mountPath: /etc/tigerchat, subPathExpr: $(POD_NAME), readOnly: true }
            - { name: data, mountPath: /var/lib/tigerchat }
      volumes:
        - name: config
          projected:
            defaultMode: 288 # 0440
            sources:
              {{- $files := list "tigerchat.toml" "node.key" "master.key" "token.key" "tokens" "tls.pem" "tls.key" }}
              {{- range $at := until $nodes }}
              - secret:
                  name: {{ $name }}-{{ $at }}
                  items:
                    {{- range concat $files $.Values.extraFiles }}
                    - { key: {{ . }}, path: {{ $name }}-{{ $at }}/{{ . }} }
                    {{- end }}
              {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "tigerchat.claim" (list .Values.storage.size .Values.storage.className) | nindent 8 }}
{{- if .Values.storage.classByZone }}
{{- range $at := until $nodes }}
{{- $zone := include "tigerchat.zone" (list $ $at) }}
{{- $class := get $.Values.storage.classByZone $zone | required (print "storage.classByZone lacks " $zone) }}
---
# The StatefulSet uses this claim, and its pod follows the volume into zone {{ $zone }}.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-{{ $at }}
  annotations: { helm.sh/resource-policy: keep }
spec: {{- include "tigerchat.claim" (list $.Values.storage.size $class) | nindent 2 }}
{{- end }}
{{- end }}
