{{- include "ranch.prepare" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
spec:
  selector: {{- include "ranch.labels" (list . (.State.ownCa | ternary "router" "node")) | nindent 4 }}
  ports:
    - {name: https, port: 1337}
