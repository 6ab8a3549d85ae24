{{- if .Values.operator.enabled }}
{{- $name := print .Release.Name "-operator" }}
{{- $labels := include "tigerchat.labels" (list . "operator") -}}
# Some commands write to the operator's folder, so the first start copies it from the Secret to a volume.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      {{- include "tigerchat.pod" . | nindent 6 }}
      {{- with (.Values.serviceAccounts).operator }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: 1
      initContainers:
        - name: prepare
          image: {{ .Values.operator.toolsImage }}
          command:
            - /bin/sh
            - -ec
            - |
              for name in `busybox --list`; do ln -sf busybox "/tools/$name"; done
              rm -f /tools/busybox
              cp /bin/busybox /tools
              mkdir -p /files/cluster /files/tmp
              if [ ! -d /files/cluster/operator ]; then
                copy=`mktemp -d -p /files/tmp`
                cp -L /secret/* "$copy"
                mv "$copy" /files/cluster/operator
              fi
              # A volume driver may have opened the keys to the group.
              chmod -R u+w,go= /files/cluster
          resources: {{- toYaml .Values.operator.resources | nindent 12 }}
          {{- include "tigerchat.confined" . | nindent 10 }}
          volumeMounts:
            - { name: secret, mountPath: /secret, readOnly: true }
            - { name: tools, mountPath: /tools }
            - { name: files, mountPath: /files }
      containers:
        - name: tigerctl
          image: {{ include "tigerchat.image" . }}
          command: [/bin/sleep, "2147483647"]
          workingDir: /files
          env:
            - { name: PATH, value: "/usr/local/bin:/bin" }
            - { name: TIGERCTL_CONFIG, value: /files/cluster/operator/tigerchat.toml }
            - { name: TMPDIR, value: /files/tmp }
          resources: {{- toYaml .Values.operator.resources | nindent 12 }}
          {{- include "tigerchat.confined" . | nindent 10 }}
          volumeMounts:
            # `kubectl cp` needs tar.
            - { name: tools, mountPath: /bin, readOnly: true }
            - { name: files, mountPath: /files }
      volumes:
        - { name: tools, emptyDir: {} }
        - name: secret
          secret: { secretName: {{ $name }}, defaultMode: 288 } # 0440
  volumeClaimTemplates:
    - metadata:
        name: files
      spec: {{- include "tigerchat.claim" (list .Values.operator.storageSize .Values.storage.className) | nindent 8 }}
{{- end }}
