{{- /* The classes of volumes and snapshots, and the controller's rights for the claims of all namespaces. */}}
{{- if .Values.volumes.enabled }}
{{- $name := .Values.storageClass.name | default .Release.Name }}
{{- range list .Values.master .Values.chunkserver }}
{{- if or (eq .disk.storageClass $name) (and $.Values.storageClass.default (not .disk.storageClass)) }}
{{- fail "the servers would wait for disks of their own class: name another class in master.disk.storageClass and chunkserver.disk.storageClass" }}
{{- end }}
{{- end }}
{{- if lt (int .Values.chunkserver.count) (int .Values.storageClass.parameters.replication) }}
{{- fail "storageClass.parameters.replication is above chunkserver.count: raise the count, or lower the replication" }}
{{- end }}
{{- /* Those of kubernetes/src/csi/requests.rs. The driver would refuse others only when a pod starts. */}}
{{- $options := list "ro" "rw" "noexec" "noatime" "nosuid" "nodev" "sync" "dirsync" "fast_close" "local_locks" }}
{{- range .Values.storageClass.mountOptions }}
{{- range splitList "," . }}
{{- if not (or (has (trim .) $options) (regexMatch "^(memory|timeout)=." (trim .))) }}
{{- fail (printf "storageClass.mountOptions has %q: use only %s, memory=SIZE and timeout=TIME" (splitList "=" . | first) (join ", " $options)) }}
{{- end }}
{{- end }}
{{- end }}
{{- $parameters := dict }}
{{- range $key, $value := .Values.storageClass.parameters }}
{{- /* Helm reads numbers as floats, and would write a million as 1e+06. */}}
{{- $_ := set $parameters $key (kindIs "string" $value | ternary $value (int64 $value) | toString) }}
{{- end }}
{{- /* Kubernetes would refuse the change, but only after Helm has changed other objects. */}}
{{- $old := lookup "storage.k8s.io/v1" "StorageClass" "" $name }}
{{- if and $old (eq $old.provisioner (include "gfs.driverName" .)) }}
{{- if or (ne $old.reclaimPolicy .Values.storageClass.reclaimPolicy) (ne (toJson ($old.parameters | default dict)) (toJson $parameters)) }}
{{- fail (printf "a storage class can't change its policy or its parameters: run `kubectl delete storageclass %s` first, which harms no volume" $name) }}
{{- end }}
{{- end }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ $name | quote }}
  labels: {{- include "gfs.labels" (list $ "volume") | nindent 4 }}
  {{- if .Values.storageClass.default }}
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
  {{- end }}
provisioner: {{ include "gfs.driverName" . | quote }}
reclaimPolicy: {{ .Values.storageClass.reclaimPolicy }}
allowVolumeExpansion: true
{{- with .Values.storageClass.mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
{{- with $parameters }}
parameters: {{ toJson . }}
{{- end }}
{{- $chosen := .Values.storageClass.snapshotClass }}
{{- if kindIs "bool" $chosen | ternary $chosen (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1/VolumeSnapshotClass") }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ $name | quote }}
  labels: {{- include "gfs.labels" (list $ "volume") | nindent 4 }}
  # Each driver has a default of its own.
  annotations: {snapshot.storage.kubernetes.io/is-default-class: "true"}
driver: {{ include "gfs.driverName" . | quote }}
deletionPolicy: {{ .Values.storageClass.reclaimPolicy }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "gfs.globalName" . }}-claims
  labels: {{- include "gfs.labels" (list $ "master") | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, watch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [list]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [list]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [list, watch, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "gfs.globalName" . }}-claims
  labels: {{- include "gfs.labels" (list $ "master") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "gfs.globalName" . }}-claims}
subjects: [{kind: ServiceAccount, name: {{ .Release.Name }}-master, namespace: {{ .Release.Namespace | quote }}}]
{{- end }}
