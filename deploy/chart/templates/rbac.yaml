{{- range list "master" "chunkserver" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list $ .) | nindent 4 }}
---
{{- end }}
# For the first start, Secrets and Events. Other topics of the controller have roles of their own.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-master
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ .Release.Name }}-wanted], verbs: [get]}
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ .Release.Name }}-master, {{ .Release.Name }}-chunkserver]
    verbs: [get, patch]
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [list, patch]}
  # Each Kubernetes volume has a Secret, so their names can't be listed here.
  - {apiGroups: [""], resources: [secrets], verbs: [get, list, create, update, delete]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-master
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "master") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-master}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-master, namespace: {{ .Release.Namespace | quote }}}
