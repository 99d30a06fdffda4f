{{/*
The name of the StatefulSet, and the prefix of all other names. A cluster cannot be renamed, and up
to version 1.8, even a subchart had the release's name. A subchart therefore keeps the name that it
is running under. Failing that, the value `enabled`, which 1.8 rejected, shows that it is a new one.
*/}}
{{- define "pyetcd.fullname" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name }}
{{- $usual := contains $chart .Release.Name | ternary .Release.Name (print .Release.Name "-" $chart) }}
{{- $name := .Release.Name }}
{{- if or .Values.fullnameOverride .Values.nameOverride }}
  {{- $name = .Values.fullnameOverride | default $usual }}
{{- else if contains "/charts/" .Template.BasePath }}
  {{- $name = hasKey .Values "enabled" | ternary $usual $name }}
  {{- range list .Release.Name $usual }}
    {{- $found := lookup "v1" "ConfigMap" $.Release.Namespace (print . "-scaling") }}
    {{- $owner := dig "metadata" "labels" "app.kubernetes.io/instance" "" $found }}
    {{- $alias := dig "data" "CHART" $.Chart.Name $found }}
    {{- if and (eq $owner $.Release.Name) (eq $alias $.Chart.Name) (dig "data" "RUNNING_REPLICAS" "" $found) }}
      {{- $name = . }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The labels that select all the chart's pods, as the inside of a flow mapping. They never change. */}}
{{- define "pyetcd.selector" -}}
{{- $default := eq (include "pyetcd.fullname" .) .Release.Name | ternary "pyetcd" .Chart.Name -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default $default | quote }}, app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* The labels of all objects but pods, which a new version of the chart must not restart. */}}
{{- define "pyetcd.labels" -}}
{{- $chart := print "pyetcd-" .Chart.Version | replace "+" "_" | trunc 63 -}}
{{ include "pyetcd.selector" . }}, app.kubernetes.io/managed-by: {{ .Release.Service }}, helm.sh/chart: {{ $chart }}
{{- end }}

{{/* The labels of the members' pods, which the Job's pod must not match. */}}
{{- define "pyetcd.members" -}}
{ {{ include "pyetcd.selector" . }}, app.kubernetes.io/component: member }
{{- end }}

{{/* A member's host name is POD.DOMAIN. */}}
{{- define "pyetcd.domain" -}}
{{ include "pyetcd.fullname" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "pyetcd.clientScheme" -}}
{{ ternary "https" "http" .Values.tls.clients }}
{{- end }}

{{- define "pyetcd.tlsSecret" -}}
{{ .Values.tls.secret | default (print (include "pyetcd.fullname" .) "-tls") }}
{{- end }}

{{- define "pyetcd.rootSecret" -}}
{{ .Values.rootPasswordSecret | default (print (include "pyetcd.fullname" .) "-root") }}
{{- end }}

{{/* What the members' pods and the Job's pod have in common. */}}
{{- define "pyetcd.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false # variables such as ETCD_CLIENT_PORT would look like flags
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.openshift }}
  {{- $_ := set $context "fsGroup" 999 }}
{{- end }}
securityContext: {{ .Values.podSecurityContext | default dict | mergeOverwrite $context | toJson }}
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "pyetcd.container" -}}
image: {{ toJson .Values.image }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- $context := dict "allowPrivilegeEscalation" false "capabilities" (dict "drop" (list "ALL")) }}
securityContext: {{ .Values.securityContext | default dict | mergeOverwrite $context | toJson }}
{{- end }}

{{/* The variables with which etcdctl logs in as root. With `isOptional`, the Secret may be missing. */}}
{{- define "pyetcd.login" -}}
{{- if .Values.tls.clientSecret -}}
- {name: ETCDCTL_CERT, value: /etc/pyetcd/clients/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/pyetcd/clients/tls.key}
{{- else -}}
- name: ROOT_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ include "pyetcd.rootSecret" . | quote }}, key: password{{ if .isOptional }}, optional: true{{ end }}}}
- {name: ETCDCTL_USER, value: "root:$(ROOT_PASSWORD)"}
{{- end }}
{{- end }}

{{/*
The settings that only a new cluster gets, as JSON. `IsInstall` is also true for a reinstallation,
which finds its generated password, and for `helm template`, which cannot see the user's own Secret.
*/}}
{{- define "pyetcd.defaults" -}}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace (print (include "pyetcd.fullname" .) "-defaults") }}
{{- $password := lookup "v1" "Secret" .Release.Namespace (include "pyetcd.rootSecret" .) }}
{{- $isNew := and .Release.IsInstall (eq (empty $password) (empty .Values.rootPasswordSecret)) }}
{{- $recorded.data | default (ternary (dict "ETCD_AUTO_COMPACTION_BYTES" "64MiB") dict $isNew) | toJson }}
{{- end }}

{{/* A hash that changes whenever Kubernetes restarts the members, or nothing if it never does. */}}
{{- define "pyetcd.rollout" -}}
{{- if ne .Values.updateStrategy "OnDelete" }}
{{- (include (print .Template.BasePath "/statefulset.yaml") . | fromYaml).spec.template | toJson | sha256sum }}
{{- end }}
{{- end }}
