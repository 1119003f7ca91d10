{{- $classes := list }}
{{- range $role := list "master" "chunkserver" "gateway" "ui" "backup" "volumes" }}
{{- $values := get $.Values $role | default dict }}
{{- if and (dig "enabled" true $values) (hasPrefix "system-" ($values.priorityClassName | default "")) }}
{{- $classes = append $classes $values.priorityClassName }}
{{- end }}
{{- end }}
{{- if and $classes (ne (toString .Values.priorityQuota) "false") }}
# GKE admits these classes only in a namespace with a quota for them. It needs no limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ .Release.Name }}-critical-pods
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gfs.labels" (list . "quota") | nindent 4 }}
spec:
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: {{ uniq $classes | toJson }}}
{{- end }}
