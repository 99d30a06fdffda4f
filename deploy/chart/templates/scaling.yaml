{{- /* The Job runs before this is updated, so it learns here about the running cluster. */}}
{{- $name := include "pyetcd.fullname" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-scaling
  namespace: {{ quote $.Release.Namespace }}
  labels: { {{ include "pyetcd.labels" . }} }
data:
  CHART: {{ quote .Chart.Name }} # or its alias, which tells several subcharts apart
  RUNNING_REPLICAS: {{ quote .Values.replicas }}
  RUNNING_ROLLOUT: {{ include "pyetcd.rollout" . | quote }}
  ETCDCTL_ENDPOINTS: {{ include "pyetcd.clientScheme" . }}://{{ $name }}-client.{{ .Release.Namespace }}.svc:2379
  ETCDCTL_CACERT: {{ ternary "/etc/pyetcd/tls/ca.crt" "" .Values.tls.clients | quote }}
  {{- with .Values.forceNewCluster }}
  IS_FORCED: "true"
  FORCED_CLAIM: data-{{ . }}
  FORCED_CLAIM_UID: {{ lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" .) | dig "metadata" "uid" "" | quote }}
  {{- end }}
