{{- /* Rejects the wrong values that values.schema.json cannot explain. */}}
{{- if not .Values.image }}
  {{- fail "image is required: build the Containerfile, push it to your registry, and pass --set image=REGISTRY/pyetcd:TAG" }}
{{- end }}
{{- $name := include "pyetcd.fullname" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) }}
  {{- fail (printf "the name %q cannot be used in host names: choose a release name or fullnameOverride that starts with a letter, and has at most 52 lowercase letters, digits and dashes" $name) }}
{{- end }}
{{- /* In a parent's release, a cluster with the release's name may belong to another subchart. */}}
{{- if and (ne $name .Release.Name) (not (contains "/charts/" .Template.BasePath)) }}
  {{- $running := lookup "v1" "ConfigMap" .Release.Namespace (print .Release.Name "-scaling") }}
  {{- if eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" $running) .Release.Name }}
    {{- fail (printf "the running cluster %s cannot be renamed, because %s would start with empty volumes; remove nameOverride and fullnameOverride" .Release.Name $name) }}
  {{- end }}
{{- end }}
{{- $last := sub (int .Values.replicas) 1 }}
{{- with .Values.forceNewCluster }}
  {{- if not (regexMatch (printf "^%s-[0-%d]$" $name $last) .) }}
    {{- fail (printf "forceNewCluster must name one pod from %s-0 to %s-%d, not %q" $name $name $last .) }}
  {{- end }}
  {{- $running := (lookup "v1" "ConfigMap" $.Release.Namespace (print $name "-scaling")).data | default dict }}
  {{- if and $running.FORCED_CLAIM_UID (ne $running.FORCED_CLAIM (print "data-" .)) }}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $running.FORCED_CLAIM }}
    {{- if eq (dig "metadata" "uid" "" $claim) $running.FORCED_CLAIM_UID }}
      {{- fail (printf "%s has already been forced, and would remain a second cluster; to use %s instead, first delete the StatefulSet and that claim" $running.FORCED_CLAIM .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* Only with up to three members does a lost quorum leave a single survivor. */}}
{{- $forcesAll := get (.Values.env | default dict) "ETCD_FORCE_NEW_CLUSTER" | trim | regexMatch "^(?i)(|0|f|false|n|no|off)$" | not }}
{{- if and $forcesAll (gt (int .Values.replicas) 3) }}
  {{- fail "env.ETCD_FORCE_NEW_CLUSTER could turn every survivor into a cluster of its own; name one pod with --set forceNewCluster=POD instead" }}
{{- end }}
{{- range list "name" "instance" "component" }}
  {{- if hasKey ($.Values.podLabels | default dict) (print "app.kubernetes.io/" .) }}
    {{- fail (printf "podLabels cannot contain app.kubernetes.io/%s, because the chart selects its pods by that label" .) }}
  {{- end }}
{{- end }}
{{- if and .Values.tls.secret .Values.tls.issuerRef }}
  {{- fail "tls.secret and tls.issuerRef are alternatives; set only one" }}
{{- end }}
{{- if and .Values.tls.issuerRef (not .Values.tls.issuerRef.name) }}
  {{- fail "tls.issuerRef requires the issuer's name; set tls.issuerRef.name" }}
{{- end }}
{{- if and .Values.tls.clientSecret (not .Values.tls.clients) }}
  {{- fail "tls.clientSecret has no effect without TLS; set tls.clients=true" }}
{{- end }}
{{- if and .Values.backup.secret (not .Values.backup.url) }}
  {{- fail "backup.secret has no effect on its own; set backup.url=s3://BUCKET/PREFIX" }}
{{- end }}
{{- if and .Values.prometheus.alerts (not .Values.prometheus.enabled) }}
  {{- fail "prometheus.alerts has no effect on its own; set prometheus.enabled=true" }}
{{- end }}
{{- if and .Values.prometheus.alerts (not (fromYaml .Values.prometheus.alerts).groups) }}
  {{- fail "prometheus.alerts contains no rule groups; pass the file with --set-file" }}
{{- end }}

{{- /* A Secret that does not exist yet is accepted, because pods wait for it. */}}
{{- range $value, $name := dict "tls.secret" .Values.tls.secret "tls.clientSecret" .Values.tls.clientSecret "rootPasswordSecret" .Values.rootPasswordSecret }}
  {{- $keys := hasPrefix "tls." $value | ternary (list "tls.crt" "tls.key" "ca.crt") (list "password") }}
  {{- with and $name (lookup "v1" "Secret" $.Release.Namespace $name) }}
    {{- $data := .data | default dict }}
    {{- range $keys }}
      {{- if not (get $data .) }}
        {{- fail (printf "the Secret %q in %s lacks the key %s" $name $value .) }}
      {{- end }}
    {{- end }}
    {{- if get $data "password" | b64dec | hasSuffix "\n" }}
      {{- fail (printf "the password in the Secret %q ends with a newline; create it with --from-literal" $name) }}
    {{- end }}
  {{- end }}
{{- end }}
