{{- $self := list . "chunkserver" }}
{{- include "gfs.serverService" $self }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-chunkserver
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  {{- include "gfs.statefulSet" $self | nindent 2 }}
  template:
    metadata:
      labels: {{- include "gfs.selector" $self | nindent 8 }}
        {{- with include "gfs.podLabels" .Values.chunkserver }}{{ trim . | nindent 8 }}{{ end }}
      annotations: {{ merge (dict "kubectl.kubernetes.io/default-container" "server" "gfs/image" (include "gfs.image" . | fromYaml).image) .Values.chunkserver.podAnnotations | toJson }}
    spec:
      serviceAccountName: {{ .Release.Name }}-chunkserver
      terminationGracePeriodSeconds: 60
      {{- include "gfs.pod" . | nindent 6 }}
      {{- include "gfs.restrictedPod" . | nindent 6 }}
      {{- include "gfs.spreadPlacement" $self | nindent 6 }}
      initContainers:
        - name: prepare
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          command: [gfs-kube]
          args: [prepare, chunkserver, {{ printf "--rack-label=%s" .Values.chunkserver.rackLabel | quote }}]
          env: {{- include "gfs.env" . | nindent 12 }}
          resources: {{ toJson .Values.chunkserver.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: server
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          args:
            - chunkserver
            - --data=/data/chunks
            - --listen={{ include "gfs.listenHost" . }}:7100
            - --advertise=$(GFS_POD).{{ .Release.Name }}-chunkserver.{{ include "gfs.domain" . }}:7100
            - --invited=/secrets/invitation/invitation
            - --config=/tmp/chunkserver.toml
            {{- range .Values.chunkserver.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          env: {{- include "gfs.env" . | nindent 12 }}
          ports:
            - {name: gfs, containerPort: 7100}
          {{- include "gfs.serverProbes" . | nindent 10 }}
          resources: {{ toJson .Values.chunkserver.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: invitation, mountPath: /secrets/invitation, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: invitation, secret: {secretName: {{ .Release.Name }}-chunkserver-invitation, optional: true}}
