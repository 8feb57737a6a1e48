apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  ranch.toml: |
    [cluster]
    {{- if .Values.shards }}
    shards = {{ int .Values.shards }}
    {{- end }}
    replicas = {{ int .Values.replicas }}
    {{- include "ranch.settings" . | nindent 4 }}
    {{- range $ordinal := until (int .Values.nodes.count) }}
    {{- $name := printf "%s-%d" $.Release.Name $ordinal }}
    {{- $host := printf "%s.%s-nodes.%s.svc" $name $.Release.Name $.Release.Namespace }}

    [[node]]
    id = {{ include "ranch.id" (list $ $ordinal) }}
    name = "{{ $name }}"
    addr = "{{ $host }}:7100"
    listen = "{{ $host }}:1338"
    data_dir = "/var/lib/ranch/{{ $name }}"
    {{- end }}
