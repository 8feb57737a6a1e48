{{- include "ranch.prepare" . }}
{{- /*
A pod cannot tell an empty volume from a first start. So a ConfigMap records that the cluster exists,
and containers that start with it found none. Hooks create it, so it outlasts rollbacks and, like the
volumes, the release. `helm template` cannot wait for the cluster, and needs the value `founded`.
*/}}
{{- $name := include "ranch.founded" . }}
{{- $namespace := .Release.Namespace }}
{{- $exists := lookup "v1" "ConfigMap" $namespace $name }}
{{- $hasVolumes := false }}
{{- range $ordinal := until (int .Values.nodes.count) }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $.Release.Name $ordinal) }}
{{- $hasVolumes = true }}
{{- end }}
{{- end }}
{{- /* Charts up to 0.9.0 keep no record, so their releases count as founded. */}}
{{- $isOld := and .State.config (not (dig "metadata" "annotations" "ranch/records-founding" "" .State.config)) }}
{{- $isFounded := or .Values.founded .State.ready $isOld }}
{{- if and $exists .Release.IsInstall (not $hasVolumes) (not $isFounded) }}
{{- $exists = false }}
---
# Deletes the record of an earlier release, whose claims are gone.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- if and (not $exists) (or .State.online $isFounded) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  {{- if .State.online }}
  annotations:
    helm.sh/hook: {{ if $isFounded }}pre-install,pre-upgrade{{ else }}post-install,post-upgrade{{ end }}
    helm.sh/hook-weight: "1"
  {{- end }}
data:
  founded: "true"
{{- if not $isFounded }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-founding
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "ranch.labels" (list . "founding") | nindent 8 }}
    spec:
      {{- include "ranch.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: wait
          {{- include "ranch.container" . | nindent 10 }}
          args: [step, await-ready, "https://{{ .Release.Name }}.{{ $namespace }}.svc:1337"]
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 64Mi}
{{- end }}
{{- end }}
