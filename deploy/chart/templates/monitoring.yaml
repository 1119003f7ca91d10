{{- if .Values.monitoring.enabled }}
{{- $labels := mergeOverwrite (include "gfs.labels" (list . "monitoring") | fromYaml) .Values.monitoring.labels | toJson }}
{{- $secret := printf "%s-monitor" .Release.Name }}
{{- /* For each kind of pod: its components, its port, and the name in its certificate. Mounters speak HTTP. */}}
{{- $kinds := list
  (dict "name" "servers" "components" (list "master" "chunkserver") "port" "gfs" "certified" "gfs.invalid")
  (dict "name" "mounters" "components" (list "mounter") "port" "metrics") }}
{{- with .Values.monitoring.gatewayName }}
{{- $kinds = append $kinds (dict "name" "gateways" "components" (list "gateway") "port" "metrics" "certified" .) }}
{{- end }}
{{- range $kinds }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}-{{ .name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ $labels }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: gfs, app.kubernetes.io/instance: {{ $.Release.Name | quote }}}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: {{ toJson .components }}}
  podMetricsEndpoints:
    - port: {{ .port }}
      interval: {{ $.Values.monitoring.interval }}
      {{- with .certified }}
      scheme: https
      tlsConfig:
        ca: {secret: {name: {{ $secret }}, key: ca.crt}}
        serverName: {{ . | quote }}
      authorization:
        credentials: {name: {{ $secret }}, key: bearer}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: gfs}
        - {action: replace, targetLabel: release, replacement: {{ $.Release.Name | quote }}}
        {{- /* A pod's address changes with each restart. */}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
{{- end }}
{{- /* Each rule looks only at this release: the leader of another one must not hide that this one has none. */}}
{{- $own := printf "namespace=%q,release=%q," .Release.Namespace .Release.Name }}
{{- $groups := concat (.Files.Get "alerts.yml" | fromYaml).groups (.Files.Get "mount-alerts.yml" | fromYaml).groups }}
{{- range $groups }}
{{- range .rules }}
{{- $braced := regexReplaceAll "\\b(gfs_\\w+)([^\\w{]|$)" .expr "${1}{}${2}" }}
{{- $_ := set . "expr" (regexReplaceAll "\\b(gfs_\\w+|up)\\{" $braced (print "${1}{" $own) | replace ",}" "}") }}
{{- $_ := set . "labels" (merge .labels (dict "namespace" $.Release.Namespace "release" $.Release.Name)) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ $labels }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
