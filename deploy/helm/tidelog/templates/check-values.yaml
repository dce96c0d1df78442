{{- $name := include "tidelog.name" . }}
{{- if and .Release.IsInstall (not .Values.tls.enabled) (not .Values.open) }}
{{- fail "without TLS, every pod that reaches the cluster can read and delete everything; set tls.enabled=true, or open=true to accept that" }}
{{- end }}
{{- if gt (int .Values.voters) (int .Values.replicas) }}
{{- fail (printf "replicas is %v, but voters is %v, and each voter needs a pod; lower voters too" .Values.replicas .Values.voters) }}
{{- end }}

{{- /* A volume without its broker's service is left over from a larger cluster. */}}
{{- if and .Release.IsUpgrade (not .Values.storage.reuse) }}
{{- range $id := untilStep 1 (int (add1 .Values.replicas)) 1 }}
{{- $pod := printf "%s-%d" $name $id }}
{{- if and (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" $pod)) (not (lookup "v1" "Service" $.Release.Namespace $pod)) }}
{{- fail (printf "the volume of an earlier broker %d is left over. If that broker was decommissioned, it cannot start again: run `kubectl -n %s delete pvc data-%s`. If `tidelog cluster status` still lists it, set storage.reuse=true" $id $.Release.Namespace $pod) }}
{{- end }}
{{- end }}
{{- end }}
