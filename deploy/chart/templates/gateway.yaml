{{- if .Values.gateway.count }}
{{- $self := list . "gateway" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-gateway
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
  annotations: {{ .Values.gateway.service.annotations | default dict | toJson }}
spec:
  type: {{ .Values.gateway.service.type }}
  {{- if and .Values.gateway.service.externalTrafficPolicy (ne .Values.gateway.service.type "ClusterIP") }}
  externalTrafficPolicy: {{ .Values.gateway.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "gfs.selector" $self | nindent 4 }}
  ports:
    - {name: s3, port: {{ .Values.gateway.service.port }}, targetPort: s3}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-gateway
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  replicas: {{ .Values.gateway.count }}
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  selector:
    matchLabels: {{- include "gfs.selector" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gfs.selector" $self | nindent 8 }}
        {{- with include "gfs.podLabels" .Values.gateway }}{{ trim . | nindent 8 }}{{ end }}
      annotations: {{ merge (dict "kubectl.kubernetes.io/default-container" "server") .Values.gateway.podAnnotations | toJson }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      {{- include "gfs.pod" . | nindent 6 }}
      {{- include "gfs.restrictedPod" . | nindent 6 }}
      {{- include "gfs.spreadPlacement" $self | nindent 6 }}
      initContainers:
        - name: prepare
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          command: [gfs-kube]
          args: [prepare, token, /secrets/gateway/token]
          resources: {{ toJson .Values.gateway.resources }}
          volumeMounts:
            - {name: token, mountPath: /secrets/gateway, readOnly: true}
        {{- if .Values.gateway.privateBuckets }}
        {{- include "gfs.privateBuckets" . | nindent 8 }}
        {{- end }}
      containers:
        - name: server
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          args:
            - gateway
            - --s3=:9000
            - --metrics=:9001
            - --root={{ .Values.gateway.root }}
            - --token-file=/secrets/gateway/token
            {{- if and (.Values.ui).enabled (.Values.ui).url }}
            - {{ printf "--web-ui-url=%s" .Values.ui.url | quote }}
            {{- end }}
            {{- range .Values.gateway.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          env: {{- include "gfs.env" . | nindent 12 }}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: metrics, containerPort: 9001}
          # /healthz fails without masters, and a restart would not help.
          startupProbe: {tcpSocket: {port: s3}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300}
          livenessProbe: {tcpSocket: {port: s3}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 3, timeoutSeconds: 5, failureThreshold: 5}
          # Requests still arrive until each node has taken the pod out of the Service.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          resources: {{ toJson .Values.gateway.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: token, mountPath: /secrets/gateway, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: token, secret: {secretName: {{ .Release.Name }}-gateway, optional: true}}
{{- end }}
