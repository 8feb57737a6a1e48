{{- include "ranch.prepare" . }}
{{- /*
`helm rollback` renders nothing, so no guard can stop it from lowering the number of pods. Instead,
each revision has an immutable marker for each further node. Its hook creates the marker that would
come next, which fails if a later revision has added that node.
*/}}
{{- $count := int .Values.nodes.count }}
{{- range $ordinal := untilStep 1 (add1 $count | int) 1 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-rollback-would-stop-{{ $.Release.Name }}-{{ $ordinal }}
  {{- if eq $ordinal $count }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: hook-succeeded
  {{- end }}
immutable: true
data:
  exists: {{ lt $ordinal $count | quote }}
{{- end }}
