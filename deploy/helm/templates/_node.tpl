{{/* The template of a node's pod. A change of it restarts the nodes. */}}
{{- define "ranch.node" -}}
{{- $node := list . "node" -}}
metadata:
  labels: {{- include "ranch.labels" $node | nindent 4 }}
  annotations:
    checksum/settings: {{ include "ranch.settings" . | sha256sum }}
spec:
  {{- include "ranch.pod" . | nindent 2 }}
  # As in ranch-node.service, plus the pause before the stop.
  terminationGracePeriodSeconds: 65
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
      {{- /* Commands under `kubectl exec` find /etc/ranch/ranch.toml by themselves. */}}
      {{- $configDir := .State.ownCa | ternary "/etc/ranch/config" "/etc/ranch" }}
      args: [node, --config, {{ $configDir }}/ranch.toml, --zone, $(ZONE)]
      env:
        {{- if .State.ownCa }}
        {{- include "ranch.adminKey" (include "ranch.secret" .) | nindent 8 }}
        {{- else }}
        - name: RANCH_JOIN_SECRET
          valueFrom:
            # A node that has joined starts without it.
            secretKeyRef: {name: {{ include "ranch.joinSecret" . | quote }}, key: join.secret, optional: true}
        {{- end }}
        - name: RANCH_JOIN_ONLY
          valueFrom:
            configMapKeyRef: {name: {{ include "ranch.founded" . | quote }}, key: founded, optional: true}
        - name: ZONE
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
      ports:
        - {name: peers, containerPort: 7100}
        # With your own CA, the embedded router only answers the probes.
        - {name: https, containerPort: {{ .State.ownCa | ternary 1338 1337 }}}
      startupProbe:
        httpGet: {path: /health/live, port: https, scheme: HTTPS}
        periodSeconds: 5
        failureThreshold: 720
      livenessProbe:
        httpGet: {path: /health/live, port: https, scheme: HTTPS}
        timeoutSeconds: 5
        failureThreshold: 6
      # While a node is down or catching up, its pod uses up the disruption budget, and a restarted
      # pod stays unready, which halts a rollout. The pause between two restarts comes before the
      # first probe, so that a failure during the pause halts it too.
      readinessProbe:
        httpGet: {path: "/health/ready?settled=true&pod=true", port: https, scheme: HTTPS}
        initialDelaySeconds: {{ int .Values.nodes.minReadySeconds }}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 2
      {{- if not .State.ownCa }}
      {{- include "ranch.lingering" . | nindent 6 }}
      {{- end }}
      resources: {{- toYaml .Values.nodes.resources | nindent 8 }}
      volumeMounts:
        - {name: config, mountPath: {{ $configDir }}}
        {{- if .State.ownCa }}
        - {name: certs, mountPath: /etc/ranch/certs}
        {{- end }}
        - {name: data, mountPath: /var/lib/ranch}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - {name: config, configMap: {name: {{ quote .Release.Name }}}}
    {{- if .State.ownCa }}
    - {name: certs, secret: {secretName: {{ include "ranch.secret" . | quote }}, defaultMode: 288}} # 0440
    {{- end }}
    - {name: tmp, emptyDir: {}}
{{- end }}

{{/* Differs between two revisions if the second one restarts nodes, as it does after a repair. */}}
{{- define "ranch.checksum" -}}
{{ .State.repairs | ternary "repair" (include "ranch.node" . | sha256sum) }}
{{- end }}
