{{- $self := list . "wait" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-wait
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
---
# Only `helm test` starts this pod. It ends when all servers, drivers and mounters are as the values say.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-wait
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" $self | nindent 4 }}
  annotations: {helm.sh/hook: test, helm.sh/hook-delete-policy: before-hook-creation}
spec:
  serviceAccountName: {{ .Release.Name }}-wait
  restartPolicy: Never
  {{- include "gfs.pod" . | nindent 2 }}
  {{- include "gfs.restrictedPod" . | nindent 2 }}
  {{- /* On the masters' nodes, but without their priority and their rules about other pods. */}}
  {{- $affinity := pick (.Values.master.affinity | default dict) "nodeAffinity" }}
  {{- include "gfs.placement" (set (pick .Values.master "nodeSelector" "tolerations") "affinity" $affinity) | nindent 2 }}
  containers:
    - name: wait
      {{- include "gfs.image" . | nindent 6 }}
      {{- include "gfs.restrictedContainer" . | nindent 6 }}
      command: [gfs-kube]
      args: [wait]
      env: {{- include "gfs.env" . | nindent 8 }}
      resources: {{ toJson .Values.controller.resources }}
      terminationMessagePolicy: FallbackToLogsOnError
