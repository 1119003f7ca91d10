{{- if .Values.restore.file }}
{{- $self := list . "restore" }}
{{- if not .Values.restore.keySecret }}
{{- fail "a restore needs the private key: `kubectl create secret generic NAME --from-file key=FILE`, and --set restore.keySecret=NAME" }}
{{- end }}
# Sends the encrypted backup to master 0. If the masters mounted its disk, they would all have to run on that disk's node.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-restore
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "gfs.selector" $self | nindent 4 }}
  ports:
    - {name: backup, port: 7200}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-restore
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "gfs.selector" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gfs.selector" $self | nindent 8 }}
        {{- with include "gfs.podLabels" .Values.backup }}{{ trim . | nindent 8 }}{{ end }}
      annotations: {{ .Values.backup.podAnnotations | default dict | toJson }}
    spec:
      containers:
        - name: restore
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          command: [gfs-kube]
          args: [offer-backups, /backups, --port=7200]
          ports:
            - {name: backup, containerPort: 7200}
          resources: {{ toJson .Values.backup.resources }}
          volumeMounts:
            {{- /* Writable, so that a backup from elsewhere can be put there. */}}
            - {name: backups, mountPath: /backups}
      {{- include "gfs.podWithBackups" . | nindent 6 }}
{{- end }}
