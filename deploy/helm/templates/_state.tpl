{{/* The defaults that values.yaml describes. The others are empty. */}}
{{- define "ranch.defaults" -}}
replicas: 3
holdVersion: false
config: ""
nodes:
  count: 3
  storage: 20Gi
  minReadySeconds: 10
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}
routers:
  count: 2
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 512Mi}
backup:
  webIdentity: {audience: sts.amazonaws.com}
  args: ["--keep", "30"]
{{- end }}

{{/*
Copies the values `from` over the defaults `to`. Notes each value's path in `given`, with whether it
differs from its default. Null stands for the default. Null or "" removes a resource.
*/}}
{{- define "ranch.overlay" -}}
{{- range $key, $value := .from }}
{{- $path := print $.prefix $key }}
{{- $default := get $.to $key }}
{{- if kindIs "map" $value }}
{{- $to := $default | default dict }}
{{- $_ := set $.to $key $to }}
{{- include "ranch.overlay" (dict "from" $value "to" $to "given" $.given "prefix" (print $path ".")) }}
{{- else if and (contains ".resources." $path) (or (kindIs "invalid" $value) (eq (toString $value) "")) }}
{{- $_ := set $.given $path (not (empty $default)) }}
{{- $_ := unset $.to $key }}
{{- else if not (kindIs "invalid" $value) }}
{{- $_ := set $.given $path (ne (toString $value) (toString $default)) }}
{{- $_ := set $.to $key $value }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Completes .Values, and sets .State. Each template starts with this. Lookups find nothing under
`helm template`.

  given        see ranch.overlay
  online       whether lookups work
  config, set  the running ConfigMap and StatefulSet
  count        the number of pods that the release has now
  pods, ready  those pods by name, and the names of the ready ones
  unready      the names of the others, unless they are to leave
  ownCa        whether the keys come from the Secret `secret`, instead of each node's volume
  repairs      whether this revision is forced on a broken cluster
*/}}
{{- define "ranch.prepare" -}}
{{- if not (hasKey . "State") }}
{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $values := include "ranch.defaults" . | fromYaml }}
{{- $state := dict "given" dict "pods" dict "ready" list "unready" list }}
{{- include "ranch.overlay" (dict "from" .Values "to" $values "given" $state.given "prefix" "") }}
{{- $_ := set . "Values" $values }}
{{- $_ := set . "State" $state }}

{{- /* Even an empty list is an object. */}}
{{- $_ := set $state "online" (not (empty (lookup "apps/v1" "StatefulSet" $namespace ""))) }}
{{- $_ := set $state "set" (lookup "apps/v1" "StatefulSet" $namespace $name) }}
{{- $_ := set $state "config" (lookup "v1" "ConfigMap" $namespace $name) }}
{{- $toml := dig "data" "ranch.toml" "" $state.config }}
{{- /* The StatefulSet is missing while its volumes grow. */}}
{{- $listed := regexFindAll "(?m)^\\[\\[node\\]\\]" $toml -1 | len }}
{{- $_ := set $state "count" (dig "spec" "replicas" $listed $state.set | int) }}
{{- range $ordinal := until $state.count }}
{{- $podName := printf "%s-%d" $name $ordinal }}
{{- $pod := lookup "v1" "Pod" $namespace $podName }}
{{- $_ := set $state.pods $podName $pod }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}
{{- $isReady = true }}
{{- end }}
{{- end }}
{{- if $isReady }}
{{- $_ := set $state "ready" (append $state.ready $podName) }}
{{- else if lt $ordinal (int $values.nodes.count) }}
{{- $_ := set $state "unready" (append $state.unready $podName) }}
{{- end }}
{{- end }}
{{- $_ := set $state "forced" (eq (int $values.nodes.forceRevision) (int .Release.Revision)) }}
{{- $_ := set $state "repairs" (and $state.forced (not (empty $state.unready))) }}

{{- /* Offline, only joinSecret shows that the cluster was not installed with its own CA. */}}
{{- $hasCa := dig "data" "ca.crt" "" (lookup "v1" "Secret" $namespace $name) }}
{{- $ownCa := or $values.secret (and (not $values.joinSecret) (or $hasCa (not $state.online))) }}
{{- if $toml }}
{{- $ownCa = contains "dir = \"/etc/ranch/certs\"" $toml }}
{{- end }}
{{- $_ := set $state "ownCa" (not (empty $ownCa)) }}
{{- end }}
{{- end }}

{{/* The paths in `given` that the next upgrade must not omit. */}}
{{- define "ranch.chosen" -}}
{{- $paths := list }}
{{- range $path, $differs := omit . "image" "resetRevision" "nodes.forceRevision" "nodes.minReadySeconds" }}
{{- if $differs }}
{{- $paths = append $paths $path }}
{{- end }}
{{- end }}
{{- join " " $paths }}
{{- end }}
