{{- include "ranch.prepare" . }}
{{- if .State.ownCa }}
{{- $router := list . "router" }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-routers
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ranch.labels" $router | nindent 6 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-router
spec:
  replicas: {{ int .Values.routers.count }}
  selector:
    matchLabels: {{- include "ranch.labels" $router | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ranch.labels" $router | nindent 8 }}
      annotations:
        checksum/settings: {{ include "ranch.settings" . | sha256sum }}
    spec:
      {{- include "ranch.pod" . | nindent 6 }}
      # As in ranch-router.service, plus the pause before the stop.
      terminationGracePeriodSeconds: 35
      {{- include "ranch.spread" $router | nindent 6 }}
      containers:
        - name: router
          {{- include "ranch.container" . | nindent 10 }}
          args: [router, --config, /etc/ranch/config/ranch.toml]
          ports:
            - {name: https, containerPort: 1337}
          livenessProbe:
            httpGet: {path: /health/live, port: https, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          # A shard that is down does not take the routers away from the other tenants.
          readinessProbe:
            httpGet: {path: /health/serving, port: https, scheme: HTTPS}
            # Three failures fit into the 10 s for which a router announces its stop.
            periodSeconds: 2
            timeoutSeconds: 5
          {{- include "ranch.lingering" . | nindent 10 }}
          resources: {{- toYaml .Values.routers.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/ranch/config}
            - {name: certs, mountPath: /etc/ranch/certs}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: {{ quote .Release.Name }}}}
        - name: certs
          secret:
            secretName: {{ include "ranch.secret" . | quote }}
            defaultMode: 288 # 0440
            items:
              - {key: ca.crt, path: ca.crt}
              - {key: router.crt, path: router.crt}
              - {key: router.key, path: router.key}
        - {name: tmp, emptyDir: {}}
{{- end }}
