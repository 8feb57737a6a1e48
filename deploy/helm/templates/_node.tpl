{{/* The template of a node's pod. A change of it restarts the nodes. */}}
{{- define "ranch.node" -}}
{{- $node := list . "node" -}}
metadata:
  labels: {{- include "ranch.labels" $node | nindent 4 }}
  annotations:
    checksum/settings: {{ include "ranch.settings" . | sha256sum }}
spec:
  {{- include "ranch.pod" . | nindent 2 }}
  {{- include "ranch.spread" $node | nindent 2 }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "ranch.labels" $node | nindent 14 }}
  containers:
    - name: node
      {{- include "ranch.container" . | nindent 6 }}
      args: [node, --config, /etc/ranch/config/ranch.toml, --zone, $(ZONE)]
      env:
        {{- include "ranch.adminKey" . | nindent 8 }}
        - name: ZONE
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
      ports:
        - {name: peers, containerPort: 7100}
        # The embedded router only answers the probes.
        - {name: probes, containerPort: 1338}
      startupProbe:
        httpGet: {path: /health/live, port: probes, scheme: HTTPS}
        periodSeconds: 5
        failureThreshold: 720
      livenessProbe:
        httpGet: {path: /health/live, port: probes, scheme: HTTPS}
        timeoutSeconds: 5
        failureThreshold: 6
      # While any node is down or catching up, no node is ready, so none is evicted or updated.
      readinessProbe:
        httpGet: {path: "/health/ready?settled=true", port: probes, scheme: HTTPS}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 2
      resources: {{- toYaml .Values.nodes.resources | nindent 8 }}
      volumeMounts:
        - {name: config, mountPath: /etc/ranch/config}
        - {name: certs, mountPath: /etc/ranch/certs}
        - {name: data, mountPath: /var/lib/ranch}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - {name: config, configMap: {name: {{ .Release.Name }}}}
    - {name: certs, secret: {secretName: {{ include "ranch.secret" . }}, defaultMode: 288}} # 0440
    - {name: tmp, emptyDir: {}}
{{- end }}

{{/*
Fails an upgrade that would stop a node while another one is down or catching up. With the policy
Parallel, Kubernetes stops the last pod without looking at the others. It stops each further pod
only while the updated ones are ready.
*/}}
{{- define "ranch.requireSettled" -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if and $running (ne (int .Values.nodes.forceRevision) (int .Release.Revision)) }}
{{- $checksum := dig "metadata" "annotations" "checksum/pod" "" $running }}
{{- $restarts := ne $checksum (include "ranch.node" . | sha256sum) }}
{{- $shrinks := lt (int .Values.nodes.count) (int $running.spec.replicas) }}
{{- $staying := min .Values.nodes.count $running.spec.replicas | int }}
{{- $ready := dig "status" "readyReplicas" 0 $running | int }}
{{- if and (or $restarts $shrinks) (lt $ready $staying) }}
{{- fail (printf "this upgrade stops nodes, but a node is down or catching up: see `ranch status`. To upgrade anyway, at the risk of an outage, add --set nodes.forceRevision=%d" .Release.Revision) }}
{{- end }}
{{- end }}
{{- end }}
