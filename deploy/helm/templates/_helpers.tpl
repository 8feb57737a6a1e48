{{/* The labels of a component. Arguments: the root context and the component. */}}
{{- define "ranch.labels" -}}
app.kubernetes.io/name: ranch
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "ranch.secret" -}}
{{ .Values.secret | default .Release.Name }}
{{- end }}

{{- define "ranch.joinSecret" -}}
{{ .Values.joinSecret | default (print .Release.Name "-join") }}
{{- end }}

{{/* The name of the ConfigMap that records that the cluster exists. */}}
{{- define "ranch.founded" -}}
{{ .Release.Name }}-founded
{{- end }}

{{/* The id of a node. Arguments: the root context and the ordinal. */}}
{{- define "ranch.id" -}}
{{ get ((first .).Values.nodes.ids | default dict) (last . | toString) | default (last . | add1) | int }}
{{- end }}

{{/* Adds lines to a section, which TOML allows only once. Arguments: the text, section and lines. */}}
{{- define "ranch.section" -}}
{{- $text := first . }}
{{- range last . }}
{{- $key := splitList " " . | first }}
{{- if regexMatch (printf "(?m)^\\s*%s\\s*=" $key) $text }}
{{- fail (printf "the chart sets %s: remove it from `config`" $key) }}
{{- end }}
{{- end }}
{{- $header := printf "(?m)^[ \\t]*\\[[ \\t]*%s[ \\t]*\\].*$" (index . 1) }}
{{- $section := printf "[%s]\n%s" (index . 1) (last . | join "\n") }}
{{- if regexMatch $header $text }}
{{- regexReplaceAllLiteral $header $text $section }}
{{- else }}
{{- print $section "\n\n" $text }}
{{- end }}
{{- end }}

{{/* The part of ranch.toml whose changes restart the pods. New nodes need no restart of others. */}}
{{- define "ranch.settings" -}}
{{- $text := .Values.config }}
{{- $router := list `listen = "0.0.0.0:1337"` }}
{{- if .State.ownCa }}
{{- $text = include "ranch.section" (list $text "tls" (list `dir = "/etc/ranch/certs"`)) }}
{{- $router = append $router `tls_cert = "/etc/ranch/certs/router.crt"` }}
{{- $router = append $router `tls_key = "/etc/ranch/certs/router.key"` }}
{{- else }}
{{- $service := printf "%s.%s.svc" .Release.Name .Release.Namespace }}
{{- $names := list .Release.Name $service (print $service ".cluster.local") }}
{{- $router = append $router (print "tls_names = " (concat $names (.Values.tlsNames | default list) | toJson)) }}
{{- end }}
{{- $text = include "ranch.section" (list $text "router" $router) }}
{{- if eq (toString .Values.holdVersion) "true" }}
{{- $text = include "ranch.section" (list $text "cluster" (list "hold_version = true")) }}
{{- else if ne (toString .Values.holdVersion) "false" }}
{{- fail "holdVersion must be true or false" }}
{{- end }}
{{- $text }}
{{- end }}

{{- define "ranch.pod" -}}
automountServiceAccountToken: false
# The variables of a service named ranch would be read as settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "ranch.container" -}}
image: {{ required "set `image` to the image of Ranch in your registry" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Argument: the name of a Secret. */}}
{{- define "ranch.adminKey" -}}
- name: RANCH_ADMIN_KEY
  valueFrom:
    secretKeyRef: {name: {{ quote . }}, key: admin.key}
{{- end }}

{{- define "ranch.lingering" -}}
# The service sends new connections for a moment after the pod was told to stop.
lifecycle:
  preStop:
    sleep: {seconds: 5}
{{- end }}

{{/* Spreads a component over zones and machines. Arguments as for ranch.labels. */}}
{{- define "ranch.spread" -}}
topologySpreadConstraints:
{{- range $key := list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ $key }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "ranch.labels" $ | nindent 8 }}
{{- end }}
{{- end }}
