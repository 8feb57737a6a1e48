{{- include "ranch.prepare" . }}
{{- with .Values.backup }}
{{- if .schedule }}
{{- if eq (empty .claim) (empty .s3) }}
{{- fail "set either backup.claim or backup.s3" }}
{{- end }}
{{- $args := concat (list "backup" (.s3 | default "/backups/ranch")) .args }}
{{- if .encryptionSecret }}
{{- $args = append $args "--encryption-key-file=/etc/ranch/encryption/backup.key" }}
{{- end }}
{{- $login := .loginSecret | default ($.State.ownCa | ternary (include "ranch.secret" $) "") }}
{{- if not $login }}
{{- fail "the backup job needs an admin key from the running cluster: set backup.loginSecret as 'Back up' in docs/how-to/kubernetes.md says" }}
{{- end }}
{{- if and .loginSecret $.State.online }}
{{- $entries := dig "data" dict (lookup "v1" "Secret" $.Release.Namespace $login) }}
{{- if not (and (hasKey $entries "admin.key") (hasKey $entries "ca.crt")) }}
{{- fail (printf "backup.loginSecret: create the Secret %s with admin.key and ca.crt" $login) }}
{{- end }}
{{- end }}
{{- $identity := .webIdentity }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $.Release.Name }}-backup
  {{- with dig "metadata" "uid" "" $.State.config }}
  # A rollback to a revision without backups keeps the job. It goes with its owner instead.
  annotations: {helm.sh/resource-policy: keep}
  ownerReferences:
    - {apiVersion: v1, kind: ConfigMap, name: {{ quote $.Release.Name }}, uid: {{ quote . }}}
  {{- end }}
spec:
  schedule: {{ .schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job whose pod cannot start would block all later ones, even with corrected values.
      # If a long run ends here, the next one reuses its chunks.
      activeDeadlineSeconds: 72000
      template:
        metadata:
          labels: {{- include "ranch.labels" (list $ "backup") | nindent 12 }}
        spec:
          {{- include "ranch.pod" $ | nindent 10 }}
          {{- with .serviceAccount }}
          serviceAccountName: {{ . | quote }}
          {{- end }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "ranch.container" $ | nindent 14 }}
              args: {{ $args | toStrings | toJson }}
              env:
                {{- include "ranch.adminKey" $login | nindent 16 }}
                - {name: RANCH_URL, value: "https://{{ $.Release.Name }}.{{ $.Release.Namespace }}.svc:1337"}
                - {name: RANCH_CA, value: /etc/ranch/certs/ca.crt}
                # Marks the runs as automatic, so that `ranch status` reports when they stop.
                - {name: BACKUP_TO, value: {{ .s3 | default "/backups/ranch" | quote }}}
                {{- with $identity.roleArn }}
                - {name: AWS_ROLE_ARN, value: {{ . | quote }}}
                - {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /etc/ranch/identity/token}
                {{- end }}
                {{- range $name, $value := .env }}
                - {name: {{ $name | quote }}, value: {{ $value | quote }}}
                {{- end }}
              {{- with .s3Secret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              volumeMounts:
                - {name: certs, mountPath: /etc/ranch/certs}
                - {name: tmp, mountPath: /tmp}
                {{- if $identity.roleArn }}
                - {name: identity, mountPath: /etc/ranch/identity}
                {{- end }}
                {{- if .encryptionSecret }}
                - {name: encryption, mountPath: /etc/ranch/encryption}
                {{- end }}
                {{- if .claim }}
                - {name: backups, mountPath: /backups}
                {{- end }}
          volumes:
            - name: certs
              secret:
                secretName: {{ quote $login }}
                items:
                  - {key: ca.crt, path: ca.crt}
            - {name: tmp, emptyDir: {}}
            {{- if $identity.roleArn }}
            - name: identity
              projected:
                sources:
                  - serviceAccountToken:
                      path: token
                      audience: {{ $identity.audience | quote }}
            {{- end }}
            {{- with .encryptionSecret }}
            - name: encryption
              secret:
                secretName: {{ quote . }}
                defaultMode: 288 # 0440
                items:
                  - {key: backup.key, path: backup.key}
            {{- end }}
            {{- with .claim }}
            - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
{{- else if $.State.config }}
{{- with lookup "batch/v1" "CronJob" $.Release.Namespace (print $.Release.Name "-backup") }}
{{- /* A job with this name and without this owner is not kept, or is not the chart's. */}}
{{- if contains $.State.config.metadata.uid (toJson .metadata) }}
{{- if not (or (hasKey $.State.given "backup.schedule") (eq (int $.Values.resetRevision) (int $.Release.Revision))) }}
{{- fail "this upgrade would end the backups: give backup.schedule and the other backup values again. To end them, add --set backup.schedule=" }}
{{- end }}
# Helm replaces the kept job with this hook, and then deletes the hook.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .metadata.name }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec: {{ set .spec "suspend" true | toJson }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
