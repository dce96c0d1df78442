{{- $settings := printf "name=%s namespace=%s replicas=%d\n" (include "tidelog.name" .) .Release.Namespace (int .Values.replicas) -}}
# Refuses to take the pod of a broker that is still in the cluster. The job is part of every
# revision, because a rollback runs the hooks of the revision that it returns to.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "tidelog.name" . }}-check-shrink
  labels: {{- include "tidelog.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "tidelog.labels" . | nindent 8 }}
        app.kubernetes.io/component: check-shrink
    spec:
      restartPolicy: Never
      enableServiceLinks: true
      {{- include "tidelog.adminPod" (list . (print $settings (.Files.Get "scripts/check-shrink.sh"))) | nindent 6 }}
