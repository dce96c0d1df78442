# Refuses an upgrade that could take a second broker down. A rollback must pass, since it is the
# cure for a broker that an upgrade has broken.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "tidelog.name" . }}-check-in-sync
  labels: {{- include "tidelog.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "tidelog.labels" . | nindent 8 }}
        app.kubernetes.io/component: check-in-sync
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      {{- include "tidelog.adminPod" (list . (.Files.Get "scripts/check-in-sync.sh")) | nindent 6 }}
