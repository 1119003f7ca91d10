{{- define "gfs.backupClaim" -}}
{{ .Values.backup.disk.claim | default (printf "%s-backups" .Release.Name) | quote }}
{{- end }}

{{/* The lines of a pod that has the backups at /backups. */}}
{{- define "gfs.podWithBackups" -}}
automountServiceAccountToken: false
{{ include "gfs.pod" . }}
{{ include "gfs.restrictedPod" . }}
{{ include "gfs.placement" .Values.backup }}
volumes:
  - {name: backups, persistentVolumeClaim: {claimName: {{ include "gfs.backupClaim" . }}}}
{{- end }}

{{/* Takes (list $ KEYS). */}}
{{- define "gfs.backupPod" -}}
{{- $top := first . -}}
metadata:
  labels: {{- include "gfs.selector" (list $top "backup") | nindent 4 }}
    {{- with include "gfs.podLabels" $top.Values.backup }}{{ trim . | nindent 4 }}{{ end }}
  annotations: {{ merge (dict "kubectl.kubernetes.io/default-container" "backup") $top.Values.backup.podAnnotations | toJson }}
spec:
  restartPolicy: Never
  initContainers:
    - name: prepare
      {{- include "gfs.image" $top | nindent 6 }}
      {{- include "gfs.restrictedContainer" $top | nindent 6 }}
      command: [gfs-kube]
      args: [prepare, token, /secrets/backup/token]
      resources: {{ toJson $top.Values.backup.resources }}
      volumeMounts:
        - {name: token, mountPath: /secrets/backup, readOnly: true}
  containers:
    - name: backup
      {{- include "gfs.image" $top | nindent 6 }}
      {{- include "gfs.restrictedContainer" $top | nindent 6 }}
      command: [/usr/sbin/gfs-keep-backups]
      args:
        - /backups
        - {{ int $top.Values.backup.days | quote }}
        - --token-file=/secrets/backup/token
        {{- range last . }}
        - --encrypt-to={{ . }}
        {{- end }}
      env: {{- include "gfs.env" $top | nindent 8 }}
      resources: {{ toJson $top.Values.backup.resources }}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: backups, mountPath: /backups}
        - {name: token, mountPath: /secrets/backup, readOnly: true}
  {{- include "gfs.podWithBackups" $top | nindent 2 }}
    - {name: token, secret: {secretName: {{ $top.Release.Name }}-backup, optional: true}}
{{- end }}
