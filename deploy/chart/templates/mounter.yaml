{{- if .Values.volumes.enabled }}
{{- $plugins := printf "%s/plugins" (clean .Values.volumes.kubeletDirectory) }}
# The mounts of a node end with its mounter. So it has no probes and no limits, and only the controller replaces it.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-mounter
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "mounter") | nindent 4 }}
spec:
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- include "gfs.selector" (list . "mounter") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gfs.labels" (list . "mounter") | nindent 8 }}
        {{- with include "gfs.podLabels" .Values.volumes }}{{ trim . | nindent 8 }}{{ end }}
    spec:
      {{- include "gfs.nodePod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-driver
      automountServiceAccountToken: false
      # A mount must see the programs that call it, or a killed one would wait for its lock or for the cluster.
      hostPID: true
      # A mount takes up to 90 s to save its files.
      terminationGracePeriodSeconds: 100
      containers:
        - name: mounter
          {{- include "gfs.nodeContainer" . | nindent 10 }}
          args:
            - mounter
            {{- include "gfs.nodeArguments" . | nindent 12 }}
            - --metrics-port=9101
            - --retire-file=/pod/retire
          ports:
            - {name: metrics, containerPort: 9101}
          resources: {requests: {{ .Values.volumes.mounterRequests | default dict | toJson }}}
          volumeMounts:
            - {name: plugins, mountPath: {{ $plugins | quote }}, mountPropagation: Bidirectional}
            - {name: run, mountPath: /run/gfs}
            - {name: tmp, mountPath: /tmp}
            - {name: fuse, mountPath: /dev/fuse}
            - {name: pod, mountPath: /pod}
      volumes:
        - {name: plugins, hostPath: {path: {{ $plugins | quote }}, type: Directory}}
        {{- include "gfs.nodeVolumes" . | nindent 8 }}
        - {name: fuse, hostPath: {path: /dev/fuse, type: CharDevice}}
        - name: pod
          downwardAPI:
            items:
              - {path: retire, fieldRef: {fieldPath: "metadata.annotations['gfs/retire']"}}
---
# The controller replaces outdated mounters.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-mounters
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ .Release.Name }}-mounter], verbs: [get]}
  - {apiGroups: [apps], resources: [controllerrevisions], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [list, patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-mounters
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-mounters}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-master, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
