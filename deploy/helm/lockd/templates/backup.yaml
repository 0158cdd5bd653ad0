{{- if .Values.backup.enabled -}}
{{- $issuer := get .Values.access.issuers (include "lockd.backupIssuer" .) -}}
{{- $upload := deepCopy .Values.backup.upload -}}
{{- $_ := set $upload "name" "upload" -}}
{{- $_ = set $upload "volumeMounts" (append ($upload.volumeMounts | default list) (dict "name" "backup" "mountPath" "/backup")) -}}
{{- $_ = set $upload "securityContext" (mergeOverwrite (include "lockd.containerSecurity" . | fromYaml) ($upload.securityContext | default dict)) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lockd-backup
  labels: {app.kubernetes.io/name: lockd-backup}
  {{- with .Values.backup.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
# The job takes no lock and has no stored access token, so it keeps working after a restore.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: lockd-backup
  labels: {app.kubernetes.io/name: lockd-backup}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  timeZone: {{ quote .Values.backup.timeZone }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600 # a pod that hangs would prevent all later backups
      template:
        metadata:
          labels: {app.kubernetes.io/name: lockd-backup} # with the nodes' label, it would count as one of them
        spec:
          {{- include "lockd.podSpec" . | nindent 10 }}
          serviceAccountName: lockd-backup
          automountServiceAccountToken: false
          restartPolicy: Never
          initContainers:
            - name: save
              image: {{ include "lockd.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              args: [cluster, backup, /backup/$(POD).zip] # the pod's name has the job's time, in minutes since 1970
              env:
                - name: POD
                  valueFrom: {fieldRef: {fieldPath: metadata.name}}
                - {name: LOCKD_ADDR, value: "https://lockd:8080"}
                - {name: LOCKD_CACERT, value: /var/run/lockd/ca.pem}
                - {name: LOCKD_TOKEN_FILE, value: /var/run/lockd/token}
              resources: {{- toYaml .Values.backup.resources | nindent 16 }}
              securityContext:
                {{- include "lockd.containerSecurity" . | nindent 16 }}
                readOnlyRootFilesystem: true
              volumeMounts:
                - {name: backup, mountPath: /backup}
                - {name: lockd, mountPath: /var/run/lockd, readOnly: true}
          containers: {{- list $upload | toYaml | nindent 12 }}
          volumes:
            - {name: backup, emptyDir: {}}
            - name: lockd
              projected:
                sources:
                  - serviceAccountToken: {audience: {{ $issuer.audience | default "lockd" | quote }}, expirationSeconds: 3600, path: token}
                  - secret: # without the CA's key
                      name: {{ quote .Values.ca.secretName }}
                      items: [{key: tls.crt, path: ca.pem}]
            {{- with .Values.backup.volumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
{{- end }}
