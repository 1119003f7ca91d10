{{/* What the driver and the mounter share. */}}

{{/* Each release has a driver of its own. The name is part of the paths of sockets, so it must be short. */}}
{{- define "gfs.driverName" -}}
{{- $name := include "gfs.globalName" . -}}
{{- if gt (len $name) 46 -}}
{{- $name = printf "%s-%s" ($name | replace "." "-" | trunc 37) ($name | sha256sum | trunc 8) -}}
{{- end -}}
{{ .Values.volumes.driverName | default (printf "%s.gfs" $name) }}
{{- end }}

{{- define "gfs.nodePod" -}}
{{ include "gfs.pod" . }}
{{ include "gfs.placement" .Values.volumes }}
{{- end }}

{{- define "gfs.nodeContainer" -}}
{{ include "gfs.image" . }}
command: [gfs-kube]
securityContext: {privileged: true, runAsUser: 0, runAsGroup: 0, readOnlyRootFilesystem: true}
env: {{- include "gfs.env" . | nindent 2 }}
{{- end }}

{{- define "gfs.nodeArguments" -}}
- --driver={{ include "gfs.driverName" . }}
- --kubelet-directory={{ clean .Values.volumes.kubeletDirectory }}
{{- end }}

{{/* The node's /run is in memory: tokens reach no disk, and no mount is resumed after a boot. */}}
{{- define "gfs.nodeVolumes" -}}
- {name: run, hostPath: {path: /run/gfs/{{ include "gfs.driverName" . }}, type: DirectoryOrCreate}}
- {name: tmp, emptyDir: {}}
{{- end }}
