{{- include "ranch.prepare" . }}
{{- $name := include "ranch.joinSecret" . }}
{{- if and .State.online (not .State.ownCa) (not (lookup "v1" "Secret" .Release.Namespace $name)) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $name }}
  annotations:
    # No upgrade, rollback or uninstallation touches what a hook has created.
    helm.sh/hook: pre-install
stringData:
  join.secret: {{ randAlphaNum 48 | quote }}
{{- end }}
