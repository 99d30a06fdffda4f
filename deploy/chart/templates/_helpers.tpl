{{/* The labels of everything in the release, as the inside of a flow mapping. */}}
{{- define "pyetcd.labels" -}}
app.kubernetes.io/name: pyetcd, app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* The labels of the members' pods, which the Job's pod must not match. */}}
{{- define "pyetcd.members" -}}
{ {{ include "pyetcd.labels" . }}, app.kubernetes.io/component: member }
{{- end }}

{{/* A member's host name is POD.DOMAIN. */}}
{{- define "pyetcd.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "pyetcd.clientScheme" -}}
{{ ternary "https" "http" .Values.tls.clients }}
{{- end }}

{{- define "pyetcd.tlsSecret" -}}
{{ .Values.tls.secret | default (print .Release.Name "-tls") }}
{{- end }}

{{- define "pyetcd.rootSecret" -}}
{{ .Values.rootPasswordSecret | default (print .Release.Name "-root") }}
{{- end }}

{{/* What the members' pods and the Job's pod have in common. */}}
{{- define "pyetcd.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false # variables such as ETCD_CLIENT_PORT would look like flags
securityContext:
  runAsNonRoot: true
  {{- if not .Values.openshift }}
  fsGroup: 999
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "pyetcd.container" -}}
image: {{ toJson .Values.image }}
securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
{{- end }}

{{/* The variables with which etcdctl logs in as root. */}}
{{- define "pyetcd.login" -}}
{{- if .Values.tls.clientSecret -}}
- {name: ETCDCTL_CERT, value: /etc/pyetcd/clients/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/pyetcd/clients/tls.key}
{{- else -}}
- name: ROOT_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ include "pyetcd.rootSecret" . | quote }}, key: password}}
- {name: ETCDCTL_USER, value: "root:$(ROOT_PASSWORD)"}
{{- end }}
{{- end }}

{{/*
The settings that only a new cluster gets, as JSON. `IsInstall` is also true for a reinstallation,
which finds its generated password, and for `helm template`, which cannot see the user's own Secret.
*/}}
{{- define "pyetcd.defaults" -}}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace (print .Release.Name "-defaults") }}
{{- $password := lookup "v1" "Secret" .Release.Namespace (include "pyetcd.rootSecret" .) }}
{{- $isNew := and .Release.IsInstall (eq (empty $password) (empty .Values.rootPasswordSecret)) }}
{{- $recorded.data | default (ternary (dict "ETCD_AUTO_COMPACTION_BYTES" "64MiB") dict $isNew) | toJson }}
{{- end }}
