{{- include "ranch.prepare" . }}
{{- $founding := list (printf "replicas = %d" (int .Values.replicas)) }}
{{- with .Values.shards }}
{{- $founding = prepend $founding (printf "shards = %d" (int .)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote .Release.Name }}
  annotations:
    ranch/values: {{ include "ranch.chosen" .State.given | quote }}
    ranch/records-founding: "true"
    checksum/pod: {{ include "ranch.checksum" . | quote }}
data:
  ranch.toml: |
    {{- include "ranch.section" (list (include "ranch.settings" .) "cluster" $founding) | trim | nindent 4 }}
    {{- range $ordinal := until (int .Values.nodes.count) }}
    {{- $name := printf "%s-%d" $.Release.Name $ordinal }}
    {{- $host := printf "%s.%s-nodes.%s.svc" $name $.Release.Name $.Release.Namespace }}

    [[node]]
    id = {{ include "ranch.id" (list $ $ordinal) }}
    name = "{{ $name }}"
    addr = "{{ $host }}:7100"
    listen = "{{ $.State.ownCa | ternary (print $host ":1338") "0.0.0.0:1337" }}"
    data_dir = "/var/lib/ranch/{{ $name }}"
    {{- end }}
