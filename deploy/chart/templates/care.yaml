{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace | quote }}
{{- range $role := list "master" "chunkserver" }}
# The controller sets `maxUnavailable`. Until it has, no running pod is evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $role }}
  namespace: {{ $namespace }}
  labels: {{- include "gfs.labels" (list $ $role) | nindent 4 }}
spec:
  # Without a leader no server is ready, however healthy it is.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: {{- include "gfs.selector" (list $ $role) | nindent 6 }}
---
{{- end }}
{{- if .Values.gateway.count }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $namespace }}
  labels: {{- include "gfs.labels" (list . "gateway") | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "gfs.selector" (list . "gateway") | nindent 6 }}
---
{{- end }}
# What the controller changes. It also has the role below.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-care
  namespace: {{ $namespace }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
rules:
  - {apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [{{ $name }}-master, {{ $name }}-chunkserver], verbs: [patch]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [""], resources: [pods], verbs: [delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-care
  namespace: {{ $namespace }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-care}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-master, namespace: {{ $namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-observer
  namespace: {{ $namespace }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-wanted], verbs: [get]}
  - {apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [list]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, list]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $name }}-driver, {{ $name }}-mounter], verbs: [get]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-observer
  namespace: {{ $namespace }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-observer}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-master, namespace: {{ $namespace }}}
  - {kind: ServiceAccount, name: {{ $name }}-wait, namespace: {{ $namespace }}}
{{- /* The controller looks for cordoned nodes, and a chunkserver for the zone of its own. */}}
{{- range $role, $verb := dict "master" "list" "chunkserver" "get" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "gfs.globalName" $ }}.{{ $role }}-nodes
  labels: {{- include "gfs.labels" (list $ $role) | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [{{ $verb }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "gfs.globalName" $ }}.{{ $role }}-nodes
  labels: {{- include "gfs.labels" (list $ $role) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "gfs.globalName" $ }}.{{ $role }}-nodes}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-{{ $role }}, namespace: {{ $namespace }}}
{{- end }}
