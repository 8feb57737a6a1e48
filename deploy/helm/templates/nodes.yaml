{{- $node := list . "node" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "ranch.labels" $node | nindent 4 }}
  ports:
    - {name: peers, port: 7100}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-nodes
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ranch.labels" $node | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ int .Values.nodes.count }}
  # A new cluster needs all its nodes at once. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.nodes.minReadySeconds }}
  selector:
    matchLabels: {{- include "ranch.labels" $node | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ranch.labels" $node | nindent 8 }}
      annotations:
        checksum/settings: {{ include "ranch.settings" . | sha256sum }}
    spec:
      {{- include "ranch.pod" . | nindent 6 }}
      {{- include "ranch.spread" $node | nindent 6 }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "ranch.labels" $node | nindent 18 }}
      containers:
        - name: node
          {{- include "ranch.container" . | nindent 10 }}
          args: [node, --config, /etc/ranch/config/ranch.toml, --zone, $(ZONE)]
          env:
            {{- include "ranch.adminKey" . | nindent 12 }}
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
          # While a shard has no leader, no node is ready, so none is evicted or updated.
          readinessProbe:
            httpGet: {path: /health/ready, port: probes, scheme: HTTPS}
            timeoutSeconds: 5
          resources: {{- toYaml .Values.nodes.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/ranch/config}
            - {name: certs, mountPath: /etc/ranch/certs}
            - {name: data, mountPath: /var/lib/ranch}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        - {name: certs, secret: {secretName: {{ include "ranch.secret" . }}, defaultMode: 288}} # 0440
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.nodes.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.nodes.storage }}}
