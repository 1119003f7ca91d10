{{- if .Values.volumes.enabled }}
{{- $kubelet := clean .Values.volumes.kubeletDirectory }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ include "gfs.driverName" . }}
  labels: {{- include "gfs.labels" (list . "driver") | nindent 4 }}
spec:
  attachRequired: false
  podInfoOnMount: true
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
---
# Pods don't notice when the driver is replaced.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-driver
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "driver") | nindent 4 }}
spec:
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 34%}}
  selector:
    matchLabels: {{- include "gfs.selector" (list . "driver") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gfs.labels" (list . "driver") | nindent 8 }}
        {{- with include "gfs.podLabels" .Values.volumes }}{{ trim . | nindent 8 }}{{ end }}
    spec:
      {{- include "gfs.nodePod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-driver
      automountServiceAccountToken: {{ .Values.volumes.evictBrokenPods }}
      containers:
        - name: driver
          {{- include "gfs.nodeContainer" . | nindent 10 }}
          args:
            - csi
            {{- include "gfs.nodeArguments" . | nindent 12 }}
            - --memory={{ .Values.volumes.mountMemory }}
            {{- if .Values.volumes.evictBrokenPods }}
            - --evict-broken-pods
            {{- end }}
          resources: {{ .Values.volumes.driverResources | default dict | toJson }}
          # A second path below the kubelet's directory would double the node's mounts at each start.
          volumeMounts:
            - {name: kubelet, mountPath: {{ $kubelet | quote }}, mountPropagation: Bidirectional}
            - {name: run, mountPath: /run/gfs}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: kubelet, hostPath: {path: {{ $kubelet | quote }}, type: Directory}}
        {{- include "gfs.nodeVolumes" . | nindent 8 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-driver
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "driver") | nindent 4 }}
{{- if .Values.volumes.evictBrokenPods }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "gfs.globalName" . }}.driver
  labels: {{- include "gfs.labels" (list . "driver") | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [get]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "gfs.globalName" . }}.driver
  labels: {{- include "gfs.labels" (list . "driver") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "gfs.globalName" . }}.driver}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-driver, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
{{- end }}
