{{- /* After `helm upgrade --reuse-values`, the values may have no `ui`. */}}
{{- if (.Values.ui).enabled }}
{{- $self := list . "ui" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-ui
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  selector: {{- include "gfs.selector" $self | nindent 4 }}
  ports:
    - {name: http, port: 7080, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-ui
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  # Sessions are in the memory of one process.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "gfs.selector" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gfs.selector" $self | nindent 8 }}
        {{- with include "gfs.podLabels" .Values.ui }}{{ trim . | nindent 8 }}{{ end }}
      annotations: {{ .Values.ui.podAnnotations | default dict | toJson }}
    spec:
      automountServiceAccountToken: false
      {{- include "gfs.pod" . | nindent 6 }}
      {{- include "gfs.restrictedPod" . | nindent 6 }}
      {{- include "gfs.placement" .Values.ui | nindent 6 }}
      containers:
        - name: server
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          args:
            - ui
            - --login
            - --listen=:7080
            - {{ printf "--url=%s" (.Values.ui.url | default "http://localhost:7080") | quote }}
            - --buckets={{ .Values.gateway.root }}
            {{- with .Values.ui.proxies }}
            - {{ printf "--proxies=%s" (join "," .) | quote }}
            {{- end }}
          env: {{- include "gfs.env" . | nindent 12 }}
          ports:
            - {name: http, containerPort: 7080}
          # The login form needs no masters.
          readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 3, timeoutSeconds: 5, failureThreshold: 5}
          resources: {{ .Values.ui.resources | default dict | toJson }}
          terminationMessagePolicy: FallbackToLogsOnError
{{- end }}
