{{- $self := list . "master" }}
{{- $address := printf "$(GFS_POD).%s-master.%s:7000" .Release.Name (include "gfs.domain" .) }}
{{- include "gfs.serverService" $self }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-master
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
spec:
  {{- include "gfs.statefulSet" $self | nindent 2 }}
  template:
    metadata:
      labels: {{- include "gfs.selector" $self | nindent 8 }}
        {{- with include "gfs.podLabels" .Values.master }}{{ trim . | nindent 8 }}{{ end }}
      annotations: {{ merge (dict "kubectl.kubernetes.io/default-container" "server" "gfs/image" (include "gfs.image" . | fromYaml).image) .Values.master.podAnnotations | toJson }}
    spec:
      serviceAccountName: {{ .Release.Name }}-master
      terminationGracePeriodSeconds: 60
      {{- include "gfs.pod" . | nindent 6 }}
      {{- include "gfs.restrictedPod" . | nindent 6 }}
      {{- include "gfs.spreadPlacement" $self | nindent 6 }}
      initContainers:
        - name: prepare
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          command: [gfs-kube]
          args:
            - prepare
            - master
            - --advertise={{ $address }}
            - --
            - --replication={{ .Values.cluster.replication }}
            - --chunk-size={{ .Values.cluster.chunkSize }}
            - --trash={{ .Values.cluster.trash }}
          env: {{- include "gfs.env" . | nindent 12 }}
          resources: {{ toJson .Values.master.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: server
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          args:
            - master
            - --data=/data/master
            - --listen={{ include "gfs.listenHost" . }}:7000
            - --advertise={{ $address }}
            - --join=$(GFS_MASTERS)
            - --invited=/secrets/invitation/invitation
            {{- range .Values.master.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          env:
            {{- include "gfs.env" . | nindent 12 }}
            # For the commands of `kubectl exec`. Whoever gets into this pod can read all keys anyway.
            - {name: GFS_TOKEN_FILE, value: /secrets/admin/token}
          ports:
            - {name: gfs, containerPort: 7000}
          {{- include "gfs.serverProbes" . | nindent 10 }}
          resources: {{ toJson .Values.master.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: invitation, mountPath: /secrets/invitation, readOnly: true}
            - {name: admin, mountPath: /secrets/admin, readOnly: true}
        - name: controller
          {{- include "gfs.image" . | nindent 10 }}
          {{- include "gfs.restrictedContainer" . | nindent 10 }}
          command: [gfs-kube]
          args: [controller]
          env:
            {{- include "gfs.env" . | nindent 12 }}
            - {name: GFS_TOKEN_FILE, value: /secrets/admin/token}
          resources: {{ toJson .Values.controller.resources }}
          volumeMounts:
            - {name: data, mountPath: /data, readOnly: true}
            - {name: scratch, mountPath: /tmp}
            - {name: admin, mountPath: /secrets/admin, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: scratch, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
        # The controller writes these Secrets once a master leads.
        - {name: invitation, secret: {secretName: {{ .Release.Name }}-master-invitation, optional: true}}
        - {name: admin, secret: {secretName: {{ .Release.Name }}-admin, optional: true}}
