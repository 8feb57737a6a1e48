{{/* Fails before Helm changes anything, if the release would do harm. */}}
{{- define "ranch.guards" -}}
{{- include "ranch.requireKnown" . }}
{{- if .State.config }}
{{- include "ranch.requireValues" . }}
{{- include "ranch.requireRemoved" . }}
{{- include "ranch.requireSameIds" . }}
{{- include "ranch.requireSettled" . }}
{{- include "ranch.requireSameClaims" . }}
{{- end }}
{{- range include "ranch.chosen" .State.given | splitList " " }}
{{- if and $.State.ownCa (has . (list "joinSecret" "tlsNames")) }}
{{- fail (printf "%s has no effect, because this cluster has its own CA: remove that value" .) }}
{{- else if and (not $.State.ownCa) (or (eq . "secret") (hasPrefix "routers." .)) }}
{{- fail (printf "%s has no effect, because this cluster has machine keys, and a router in each node: remove that value" .) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Helm ignores a misspelled value, such as holdversion. A parent chart adds the last two names. */}}
{{- define "ranch.requireKnown" -}}
{{- $known := list
  `image|joinSecret|secret|shards|replicas|holdVersion|config|tlsNames|founded|resetRevision`
  `nodes\.(count|ids\.\d+|storage|storageClass|minReadySeconds|forceRevision|resources\..+)`
  `routers\.(count|resources\..+)`
  `backup\.(schedule|loginSecret|claim|s3|serviceAccount|s3Secret|encryptionSecret|args|env\..+)`
  `backup\.webIdentity\.(roleArn|audience)`
  `global\..+|enabled` }}
{{- range $path, $_ := .State.given }}
{{- if not (regexMatch (printf "^(%s)$" (join "|" $known)) $path) }}
{{- fail (printf "the chart has no value %s: see its values.yaml. To drop it from an earlier revision, add --set %s=null" $path $path) }}
{{- end }}
{{- end }}
{{- end }}

{{/* A node would notice another id only at its next start, and then stay down. */}}
{{- define "ranch.requireSameIds" -}}
{{- range $ordinal := until (int .Values.nodes.count) }}
{{- $name := printf "%s-%d" $.Release.Name $ordinal }}
{{- $entry := printf "id = %s\nname = %q" (include "ranch.id" (list $ $ordinal)) $name }}
{{- if and (has $name $.State.ready) (not (contains $entry (get $.State.config.data "ranch.toml"))) }}
{{- fail (printf "this upgrade would change the id of %s, which is a member: keep its entry in nodes.ids as it is" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Without --reuse-values, Helm forgets all earlier values as soon as one is given. */}}
{{- define "ranch.requireValues" -}}
{{- $annotations := .State.config.metadata.annotations | default dict }}
{{- $mayReset := eq (int .Values.resetRevision) (int .Release.Revision) }}
{{- if not (or (hasKey $annotations "ranch/values") $mayReset) }}
{{- fail (printf "the installed chart kept no record of its values, so this upgrade could reset some: add --reuse-values, or give all values again. Then confirm with --set resetRevision=%d" .Release.Revision) }}
{{- end }}
{{- $omitted := list }}
{{- range get $annotations "ranch/values" | splitList " " | compact }}
{{- if not (hasKey $.State.given .) }}
{{- $omitted = append $omitted . }}
{{- end }}
{{- end }}
{{- if and $omitted (not $mayReset) }}
{{- fail (printf "this upgrade would reset %s: add --reuse-values, or give these values again. To reset them, add --set resetRevision=%d" (join ", " $omitted) .Release.Revision) }}
{{- end }}
{{- end }}

{{/*
Kubernetes stops all surplus pods concurrently, so none may be a member. A removed node exits with
79. A pod that has never started has not joined.
*/}}
{{- define "ranch.requireRemoved" -}}
{{- range $ordinal := untilStep (int .Values.nodes.count) .State.count 1 }}
{{- $name := printf "%s-%d" $.Release.Name $ordinal }}
{{- $advice := printf "run `ranch node remove %s --wait` before you lower nodes.count from %d" $name $.State.count }}
{{- if has $name $.State.ready }}
{{- fail (printf "this upgrade would stop %s, which is a member: %s" $name $advice) }}
{{- else if $.State.unready }}
{{- fail (printf "this upgrade would stop %s while other nodes are down or catching up: see `ranch status`, and %s" $name $advice) }}
{{- end }}
{{- range dig "status" "containerStatuses" list (get $.State.pods $name) }}
{{- $lastExit := dig "lastState" "terminated" "exitCode" -1 . }}
{{- $exit := dig "state" "terminated" "exitCode" $lastExit . | int }}
{{- if and (ne $exit 79) (or (ne $exit -1) (hasKey .state "running")) (not $.State.forced) }}
{{- fail (printf "this upgrade would stop %s, which may be a member: %s. If `ranch status` does not list it, add --set nodes.forceRevision=%d" $name $advice $.Release.Revision) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
With the policy Parallel, Kubernetes stops the last pod without looking at the others. It stops each
further pod only while the updated ones are ready.
*/}}
{{- define "ranch.requireSettled" -}}
{{- $checksum := dig "metadata" "annotations" "checksum/pod" "" (.State.set | default .State.config) }}
{{- if and .State.unready (not .State.forced) (ne $checksum (include "ranch.checksum" .)) }}
{{- fail (printf "this upgrade restarts nodes, but a node is down or catching up: see `ranch status`. If the upgrade is the repair, add --set nodes.forceRevision=%d, which restarts nothing. Then run `kubectl -n %s delete pod NAME` for the broken pod" .Release.Revision .Release.Namespace) }}
{{- end }}
{{- /* 0.8.0's chart left the update strategy to a default, which server-side apply cannot remove. */}}
{{- range dig "metadata" "managedFields" list .State.set }}
{{- if and $.State.repairs (eq .manager "helm") (eq .operation "Apply") (not (contains "f:updateStrategy" (toJson .))) }}
{{- fail (printf "first run `kubectl -n %s delete statefulset %s --cascade=orphan`, which keeps the pods running, and then repeat this upgrade" $.Release.Namespace $.Release.Name) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Kubernetes would refuse the StatefulSet only after Helm had changed the other objects. */}}
{{- define "ranch.requireSameClaims" -}}
{{- with .State.set }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- /* Kubernetes stores 1024Mi as 1Gi. */}}
{{- $sizes := list $claim.resources.requests.storage (dig "metadata" "annotations" "ranch/storage" "" .) }}
{{- $class := $claim.storageClassName | default "" }}
{{- if or (not (has (toString $.Values.nodes.storage) $sizes)) (ne $class ($.Values.nodes.storageClass | default "")) }}
{{- fail (printf "the volumes have nodes.storage=%s and nodes.storageClass=%q, which an upgrade cannot change: keep these values, or see 'Grow the volumes' in docs/how-to/kubernetes.md" (first $sizes) $class) }}
{{- end }}
{{- end }}
{{- end }}
