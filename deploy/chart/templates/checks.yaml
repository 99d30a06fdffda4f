{{- /* Rejects the wrong values that values.schema.json cannot explain. */}}
{{- if not .Values.image }}
  {{- fail "image is required: build the Containerfile, push it to your registry, and pass --set image=REGISTRY/pyetcd:TAG" }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" .Release.Name) }}
  {{- fail (printf "the release name %q cannot be used in host names: start with a letter, and use at most 52 letters, digits and dashes" .Release.Name) }}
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
