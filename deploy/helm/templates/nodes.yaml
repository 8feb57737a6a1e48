{{- include "ranch.prepare" . }}
{{- include "ranch.guards" . }}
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
  name: {{ quote .Release.Name }}
  annotations:
    checksum/pod: {{ include "ranch.checksum" . | quote }}
    ranch/storage: {{ .Values.nodes.storage | quote }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ int .Values.nodes.count }}
  # No node is ready without the others, so OrderedReady would never start the second one.
  podManagementPolicy: Parallel
  {{- if .State.repairs }}
  # A rollout would begin with the last pod, and never get past it to the broken one.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- else }}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  selector:
    matchLabels: {{- include "ranch.labels" $node | nindent 6 }}
  template: {{- include "ranch.node" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.nodes.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.nodes.storage }}}
