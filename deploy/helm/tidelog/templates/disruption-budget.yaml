{{- if gt (int .Values.replicas) 1 -}}
# A drain takes one broker at a time, and waits until it is back in sync.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "tidelog.name" . }}
  labels: {{- include "tidelog.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tidelog.brokerLabels" . | nindent 6 }}
{{- end }}
