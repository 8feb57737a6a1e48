apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  ranch.toml: |
    [cluster]
    shards = {{ int .Values.shards }}
    replicas = {{ int .Values.replicas }}
    {{- include "ranch.settings" . | nindent 4 }}
    {{- range $ordinal := until (int .Values.nodes.count) }}
    {{- $name := printf "%s-%d" $.Release.Name $ordinal }}

    [[node]]
    id = {{ include "ranch.id" (list $ $ordinal) }}
    name = "{{ $name }}"
    addr = "{{ $name }}.{{ $.Release.Name }}-nodes.{{ $.Release.Namespace }}.svc:7100"
    bind = "0.0.0.0:7100"
    listen = "0.0.0.0:1338"
    data_dir = "/var/lib/ranch/{{ $name }}"
    {{- end }}
