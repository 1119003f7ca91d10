{{- if or (gt (len .Release.Name) 30) (not (regexMatch "^[a-z]([a-z0-9-]*[a-z0-9])?$" .Release.Name)) }}
{{- fail "the name of the release begins those of Services and pods: choose at most 30 small letters, digits and hyphens, with a letter first" }}
{{- end }}
{{- if regexMatch "^[^@]*:[^/]*$" .Values.image.repository }}
{{- fail "image.repository ends with a tag: give that in image.tag" }}
{{- end }}
{{- if regexMatch "@.*:" .Values.image.repository }}
{{- fail "image.repository ends with a digest: give that in image.tag, as TAG@sha256:DIGEST" }}
{{- end }}
{{- if eq (toString .Values.enabled) "false" }}
{{- fail "enabled=false works only in a parent chart: give its dependency `condition: gfs.enabled`" }}
{{- end }}
{{- $chunk := .Values.cluster.chunkSize }}
{{- $chunkKiB := mul (regexFind "^[0-9]+" $chunk) (get (dict "KiB" 1 "MiB" 1024 "GiB" 1048576) (trunc -3 $chunk)) }}
{{- if or (lt $chunkKiB 256) (gt $chunkKiB 1048576) (mod $chunkKiB 64) }}
{{- fail (printf "cluster.chunkSize is %s: choose a multiple of 64KiB from 256KiB to 1GiB" $chunk) }}
{{- end }}
{{- if and .Values.care.keepReplicas (ge (int .Values.care.keepReplicas) (int .Values.chunkserver.count)) }}
{{- fail "no chunkserver could ever stop: set care.keepReplicas below chunkserver.count" }}
{{- end }}
{{- if lt (int .Values.chunkserver.count) (int .Values.cluster.replication) }}
{{- fail (printf "cluster.replication is %v, but chunkserver.count only %v: raise the count, or lower the replication" .Values.cluster.replication .Values.chunkserver.count) }}
{{- end }}
# What the controller brings about. Change it with `helm upgrade`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-wanted
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
data:
  masters: {{ .Values.master.count | quote }}
  chunkservers: {{ .Values.chunkserver.count | quote }}
  masterDiskSize: {{ .Values.master.disk.size | quote }}
  chunkserverDiskSize: {{ .Values.chunkserver.disk.size | quote }}
  driver: "{{ if .Values.volumes.enabled }}{{ include "gfs.driverName" . }}{{ end }}"
  {{- $keep := .Values.care.keepReplicas }}
  keepReplicas: {{ kindIs "invalid" $keep | ternary (min 2 (sub .Values.cluster.replication 1)) $keep | int | quote }}
  maintenanceMinutes: {{ .Values.care.maintenanceMinutes | int | quote }}
  holdVersionHours: {{ .Values.care.holdVersionHours | int | quote }}
  backupPeriod: {{ eq .Values.backup.key "none" | ternary "" .Values.backup.lateAfter | quote }}
  restoreFile: {{ .Values.restore.file | quote }}
  restoreKeySecret: {{ .Values.restore.keySecret | quote }}
  restoreAddress: {{ .Release.Name }}-restore.{{ include "gfs.domain" . }}:7200
  s3Url: "{{ if .Values.gateway.count }}{{ include "gfs.s3Url" . }}{{ end }}"
  s3Root: {{ .Values.gateway.root | quote }}
  {{- /* The controller might make a bucket before it can be private. The gateways make those. */}}
  buckets: {{ .Values.gateway.privateBuckets | default false | ternary "" (join " " .Values.gateway.buckets) | quote }}
