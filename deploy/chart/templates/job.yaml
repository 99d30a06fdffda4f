{{- /*
A member counts towards the quorum until it is removed, even without its pod, and a new pod waits
until it is added. This Job therefore runs before_upgrade.py before the StatefulSet changes. All its
Secrets are optional, because Argo CD also runs it before it creates them.
*/}}
{{- define "pyetcd.jobPod" -}}
{{- $name := include "pyetcd.fullname" . }}
{{- /* Kubernetes rejects a request above the limit. */}}
{{- $cpu := ((.Values.resources).limits).cpu | toString | regexFind `^(\d\d?m|0?\.0\d*)$` | default "100m" }}
{{- $small := dict "requests" (dict "cpu" $cpu "memory" "256Mi") "limits" (dict "memory" "256Mi") -}}
metadata:
  labels: {{ .Values.podLabels | default dict | merge (printf "{%s}" (include "pyetcd.selector" .) | fromYaml) | toJson }}
  {{- with mergeOverwrite dict (.Values.podAnnotations | default dict) ((.Values.job).podAnnotations | default dict) }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "pyetcd.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: scaling
      {{- include "pyetcd.container" . | nindent 6 }}
      command:
        - python3
        - -c
        - |
          {{- .Files.Get "before_upgrade.py" | trim | nindent 10 }}
      envFrom: [{configMapRef: {name: {{ $name }}-scaling, optional: true}}]
      env:
        - {name: NAME, value: {{ quote $name }}}
        - {name: DOMAIN, value: {{ include "pyetcd.domain" . }}}
        - {name: REPLICAS, value: {{ quote .Values.replicas }}}
        - {name: ROLLOUT, value: {{ include "pyetcd.rollout" . | quote }}}
        - {name: FORCED_POD, value: {{ .Values.forceNewCluster | default "" | quote }}}
        {{- include "pyetcd.login" (merge (dict "isOptional" true) .) | nindent 8 }}
      resources: {{ (.Values.job).resources | default (merge $small (.Values.resources | default dict)) | toJson }}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: tls, mountPath: /etc/pyetcd/tls}
        {{- if .Values.tls.clientSecret }}
        - {name: clients, mountPath: /etc/pyetcd/clients}
        {{- end }}
  volumes:
    - name: tls
      secret:
        secretName: {{ include "pyetcd.tlsSecret" . | quote }}
        items: [{key: ca.crt, path: ca.crt}]
        optional: true
    {{- with .Values.tls.clientSecret }}
    - {name: clients, secret: {secretName: {{ quote . }}, defaultMode: 0440, optional: true}}
    {{- end }}
{{- end }}

{{- $pod := include "pyetcd.jobPod" . }}
{{- $name := print (include "pyetcd.fullname" .) "-scaling" }}
{{- /* `helm template` renders an installation each time, and `kubectl apply` cannot change a Job. */}}
{{- if .Release.IsInstall }}
  {{- $name = print (trunc 54 $name) "-" (sha256sum $pod | trunc 8) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: { {{ include "pyetcd.labels" . }} }
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0 # the program has its own retries
  activeDeadlineSeconds: 280 # Helm gives up after five minutes
  ttlSecondsAfterFinished: 3600
  template:
    {{- $pod | nindent 4 }}
