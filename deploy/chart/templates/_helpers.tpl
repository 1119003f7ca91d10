{{/* What several templates share. kubernetes/src/release.rs has the same names and labels.
     After `helm upgrade --reuse-values`, each value that an earlier chart lacked is missing. */}}

{{/* These two take (list $ COMPONENT). Nothing in them changes with an upgrade, so that no pod is restarted for a label. */}}
{{- define "gfs.selector" -}}
app.kubernetes.io/name: gfs
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "gfs.labels" -}}
{{ include "gfs.selector" . }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end }}

{{/* Begins the names of objects without a namespace. A namespace has no dot, so no two releases get the same. */}}
{{- define "gfs.globalName" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}
{{- end }}

{{- define "gfs.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Always three names, so that scaling restarts no pod. A majority of five includes one of them. */}}
{{- define "gfs.masters" -}}
{{- range $ordinal := until 3 -}}
{{ if $ordinal }},{{ end }}{{ $.Release.Name }}-master-{{ $ordinal }}.{{ $.Release.Name }}-master.{{ include "gfs.domain" $ }}:7000
{{- end }}
{{- end }}

{{- define "gfs.listenHost" -}}
{{ .Values.listenHost | default "[::]" }}
{{- end }}

{{- define "gfs.s3Url" -}}
http://{{ .Release.Name }}-gateway.{{ include "gfs.domain" . }}:{{ .Values.gateway.service.port }}
{{- end }}

{{- define "gfs.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "gfs.env" -}}
- {name: GFS_RELEASE, value: {{ .Release.Name | quote }}}
- {name: GFS_NAMESPACE, value: {{ .Release.Namespace | quote }}}
- {name: GFS_POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: GFS_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
- {name: GFS_MASTERS, value: {{ include "gfs.masters" . | quote }}}
- {name: HOME, value: /tmp}
{{- end }}

{{- define "gfs.pod" -}}
{{- with .Values.image.pullSecrets -}}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{ end -}}
enableServiceLinks: false
{{- /* All names are complete, and a lookup counts against the time for a connection. */}}
dnsConfig: {options: [{name: ndots, value: "1"}]}
{{- end }}

{{/* Without OnRootMismatch, each start would wait until the kubelet has visited every chunk. */}}
{{- define "gfs.restrictedPod" -}}
{{- $restricted := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") "fsGroupChangePolicy" "OnRootMismatch" -}}
securityContext: {{ mergeOverwrite $restricted (.Values.podSecurityContext | default dict) | toJson }}
{{- end }}

{{- define "gfs.restrictedContainer" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* These two take the values of a role. */}}
{{- define "gfs.podLabels" -}}
{{- range $name, $value := .podLabels }}
{{- if regexMatch "^app\\.kubernetes\\.io/(name|instance|component|managed-by)$" $name }}
{{- fail (printf "the chart sets the label %s itself: remove it from podLabels" $name) }}
{{- end }}
{{ quote $name }}: {{ quote $value }}
{{- end }}
{{- end }}

{{- define "gfs.placement" -}}
nodeSelector: {{ .nodeSelector | default dict | toJson }}
tolerations: {{ .tolerations | default list | toJson }}
{{- with .affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- with .priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{/* The rest takes (list $ COMPONENT). Spreading is a wish: nodes may have no zone, and a zone may be full. */}}
{{- define "gfs.spreadPlacement" -}}
{{- $role := get (first .).Values (last .) | deepCopy -}}
{{- $selector := dict "matchLabels" (include "gfs.selector" . | fromYaml) -}}
{{- if $role.onePerNode -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $terms := get (($role.affinity).podAntiAffinity | default dict) $required | default list -}}
{{- $terms = append $terms (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector) -}}
{{- $role = mergeOverwrite $role (dict "affinity" (dict "podAntiAffinity" (dict $required $terms))) -}}
{{- end -}}
{{ include "gfs.placement" $role }}
topologySpreadConstraints:
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - {maxSkew: 1, topologyKey: {{ . }}, whenUnsatisfiable: ScheduleAnyway, labelSelector: {{ toJson $selector }}}
  {{- end }}
{{- end }}

{{/* A server answers nothing while it waits for its invitation, or reads a large disk. So it has an hour to start. */}}
{{- define "gfs.serverProbes" -}}
startupProbe: {httpGet: {path: /healthz, port: gfs}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 1800}
livenessProbe: {httpGet: {path: /healthz, port: gfs}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
readinessProbe: {httpGet: {path: /readyz, port: gfs}, periodSeconds: 3, timeoutSeconds: 5, failureThreshold: 2}
{{- end }}

{{/* Servers must find each other before they are ready. */}}
{{- define "gfs.serverService" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ (first .).Release.Name }}-{{ last . }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {{- include "gfs.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "gfs.selector" . | nindent 4 }}
  ports:
    - {name: gfs, port: {{ eq (last .) "master" | ternary 7000 7100 }}}
{{- end }}

{{/* The controller sets `replicas`, and evicts outdated pods when no file is endangered. It also enlarges the claims:
     their template can't change, so it keeps its first size. */}}
{{- define "gfs.statefulSet" -}}
{{- $disk := (get (first .).Values (last .)).disk -}}
{{- $size := $disk.size -}}
{{- with lookup "apps/v1" "StatefulSet" (first .).Release.Namespace (printf "%s-%s" (first .).Release.Name (last .)) -}}
{{- $size = (first .spec.volumeClaimTemplates).spec.resources.requests.storage -}}
{{- end -}}
serviceName: {{ (first .).Release.Name }}-{{ last . }}
podManagementPolicy: Parallel
updateStrategy: {type: OnDelete}
selector:
  matchLabels: {{- include "gfs.selector" . | nindent 4 }}
volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with $disk.storageClass }}
      storageClassName: {{ . | quote }}
      {{- end }}
      resources: {requests: {storage: {{ $size | quote }}}}
{{- end }}

{{/* An init container, so that no bucket is made before. Its pod needs the volumes `token` and `tmp`. */}}
{{- define "gfs.privateBuckets" -}}
{{- $root := .Values.gateway.root -}}
- name: private-buckets
  {{- include "gfs.image" . | nindent 2 }}
  {{- include "gfs.restrictedContainer" . | nindent 2 }}
  command: [sh, -ec]
  args:
    - gfs mkdir -p {{ $root }}; gfs set {{ $root }} private=on
      {{- with .Values.gateway.buckets }}; gfs mkdir -p{{ range . }} {{ trimSuffix "/" $root }}/{{ . }}{{ end }}{{ end }}
  env:
    {{- include "gfs.env" . | nindent 4 }}
    - {name: GFS_TOKEN_FILE, value: /secrets/token/token}
  resources: {{ toJson .Values.controller.resources }}
  terminationMessagePolicy: FallbackToLogsOnError
  volumeMounts:
    - {name: tmp, mountPath: /tmp}
    - {name: token, mountPath: /secrets/token, readOnly: true}
{{- end }}
