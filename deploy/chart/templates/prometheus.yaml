{{- if .Values.prometheus.enabled }}
{{- $labels := merge (printf "{%s}" (include "pyetcd.labels" .) | fromYaml) (.Values.prometheus.labels | default dict) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote .Release.Name }}
  labels: {{ toJson $labels }}
spec:
  selector: {matchLabels: {{ include "pyetcd.members" . }}}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        # The alerts look for "etcd" in the job's name.
        - {action: replace, targetLabel: job, replacement: pyetcd/{{ .Release.Namespace }}/{{ .Release.Name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- with .Values.prometheus.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote $.Release.Name }}
  labels: {{ toJson $labels }}
spec: {{ fromYaml . | toJson }}
{{- end }}
{{- end }}
