{{/* The labels of a component. Arguments: the root context and the component. */}}
{{- define "ranch.labels" -}}
app.kubernetes.io/name: ranch
app.kubernetes.io/instance: {{ (first .).Release.Name }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "ranch.secret" -}}
{{ .Values.secret | default .Release.Name }}
{{- end }}

{{/* The id of a node. Arguments: the root context and the ordinal. */}}
{{- define "ranch.id" -}}
{{ get (first .).Values.nodes.ids (last . | toString) | default (last . | add1) | int }}
{{- end }}

{{/* The part of ranch.toml whose changes restart the pods. New nodes need no restart of others. */}}
{{- define "ranch.settings" -}}
[router]
listen = "0.0.0.0:1337"
tls_cert = "/etc/ranch/certs/router.crt"
tls_key = "/etc/ranch/certs/router.key"

[tls]
dir = "/etc/ranch/certs"

{{ .Values.config }}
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

{{- define "ranch.adminKey" -}}
- name: RANCH_ADMIN_KEY
  valueFrom:
    secretKeyRef: {name: {{ include "ranch.secret" . }}, key: admin.key}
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
