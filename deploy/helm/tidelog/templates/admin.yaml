{{- if .Values.admin.enabled -}}
# Commands run here, so that no broker's pod needs the administrator's key.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "tidelog.name" . }}-admin
  labels: {{- include "tidelog.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "tidelog.labels" . | nindent 6 }}
      app.kubernetes.io/component: admin
  template:
    metadata:
      labels:
        {{- include "tidelog.labels" . | nindent 8 }}
        app.kubernetes.io/component: admin
    spec:
      enableServiceLinks: false
      {{- include "tidelog.adminPod" (list . "trap exit TERM; sleep 2147483647 & wait") | nindent 6 }}
{{- end }}
