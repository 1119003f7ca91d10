{{- $access := .Values.access | default dict }}
{{- if and (or $access.secret $access.envSecret) (not $access.file) }}
{{- fail "access.secret and access.envSecret belong to an access file: add --set-file access.file=access.toml" }}
{{- end }}
{{- if $access.file }}
{{- $self := list . "access" }}
# A Secret, because the file may contain secrets.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-access
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
data:
  access.toml: {{ b64enc $access.file }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job can't be changed. Each upgrade makes another one, which also finds what is new in the Secrets. */}}
  name: {{ .Release.Name }}-access-{{ list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 6 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  # The masters may still be starting, or upgrading. Each run goes on where the last one has stopped.
  backoffLimit: 10
  template:
    metadata:
      labels: {{- include "gfs.selector" $self | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      restartPolicy: Never
      {{- include "gfs.pod" . | nindent 6 }}
      {{- include "gfs.restrictedPod" . | nindent 6 }}
      {{- $affinity := pick (.Values.master.affinity | default dict) "nodeAffinity" }}
      {{- include "gfs.placement" (set (pick .Values.master "nodeSelector" "tolerations") "affinity" $affinity) | nindent 6 }}
      {{- if .Values.gateway.privateBuckets }}
      initContainers: {{- include "gfs.privateBuckets" . | nindent 8 }}
      {{- end }}
      containers:
        - name: apply
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          args: [access, apply, /access/access.toml, --root={{ .Values.gateway.root }}]
          env:
            {{- include "gfs.env" . | nindent 12 }}
            - {name: GFS_TOKEN_FILE, value: /secrets/token/token}
          {{- with $access.envSecret }}
          envFrom: [{secretRef: {name: {{ . | quote }}}}]
          {{- end }}
          resources: {{ toJson .Values.controller.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: token, mountPath: /secrets/token, readOnly: true}
            - {name: access, mountPath: /access, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        # The pod waits until the controller has made this Secret.
        - {name: token, secret: {secretName: {{ .Release.Name }}-admin}}
        - name: access
          projected:
            sources:
              - secret: {name: {{ .Release.Name }}-access}
              {{- with $access.secret }}
              - secret: {name: {{ . | quote }}}
              {{- end }}
{{- end }}
