{{- $self := list . "backup" }}
{{- $backup := .Values.backup }}
{{- $keys := regexSplit "\\s+" (trim $backup.key) -1 }}
{{- if not $backup.key }}
{{- fail "choose backups: --set backup.key=PUBLIC_KEY with what `gfs backup-key FILE` prints, or --set backup.key=none. Without a backup, all files are lost with the masters' disks" }}
{{- else if ne $backup.key "none" }}
{{- range $keys }}
{{- if not (regexMatch "^age1[02-9ac-hj-np-z]{58}$" .) }}
{{- fail "backup.key is no public key: give what `gfs backup-key FILE` prints, which begins with age1, and never the private key in FILE" }}
{{- end }}
{{- end }}

{{- if not $backup.disk.claim }}
{{- $class := $backup.disk.storageClass | default .Values.master.disk.storageClass }}
{{- if and .Values.volumes.enabled (eq $class (.Values.storageClass.name | default .Release.Name)) }}
{{- fail "backups in gfs would be lost with it: name another class in backup.disk.storageClass" }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "gfs.backupClaim" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  {{- with $class }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources: {requests: {storage: {{ $backup.disk.size }}}}
---
{{- end }}
{{- $pod := include "gfs.backupPod" (list . $keys) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  {{- /* A new backup would remove old ones, before anybody has seen that the right one was restored. */}}
  suspend: {{ not (empty .Values.restore.file) }}
  concurrencyPolicy: Forbid
  {{- /* Without it, a CronJob that has missed 100 runs may never start again. */}}
  startingDeadlineSeconds: 3000
  successfulJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels: {{- include "gfs.selector" $self | nindent 8 }}
    spec:
      {{- /* A backup that hangs must not hold up the next ones. */}}
      activeDeadlineSeconds: 3000
      backoffLimit: 2
      template: {{- $pod | nindent 8 }}
{{- if not .Values.restore.file }}
---
# The first backup shows at once whether these settings work. It also binds the claim, for which `helm install --wait` waits.
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job can't be changed, so other settings make another one. */}}
  name: {{ .Release.Name }}-first-backup-{{ sha256sum $pod | trunc 6 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
