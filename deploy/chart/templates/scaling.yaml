{{- /*
A member counts towards the quorum until it is removed, even without its pod, and a new pod waits
until it is added. This Job therefore adjusts the membership before the StatefulSet changes.
*/}}
{{- $domain := include "pyetcd.domain" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-scaling
  labels: { {{ include "pyetcd.labels" . }} }
data:
  # The Job runs before these are updated, so it reads those of the running cluster.
  RUNNING_REPLICAS: {{ quote .Values.replicas }}
  ETCDCTL_ENDPOINTS: {{ include "pyetcd.clientScheme" . }}://{{ .Release.Name }}-client.{{ .Release.Namespace }}.svc:2379
  ETCDCTL_CACERT: {{ ternary "/etc/pyetcd/tls/ca.crt" "" .Values.tls.clients | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-scaling
  labels: { {{ include "pyetcd.labels" . }} }
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 280 # Helm gives up after five minutes
  template:
    metadata: {labels: { {{ include "pyetcd.labels" . }} }}
    spec:
      {{- include "pyetcd.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: scaling
          {{- include "pyetcd.container" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              if ! members=$(etcdctl member list); then
                # An upgrade that does not scale may be what repairs the cluster.
                test "${RUNNING_REPLICAS:-$REPLICAS}" = "$REPLICAS"
                exit
              fi
              for number in 6 5 4 3 2 1 0; do
                url=https://$NAME-$number.$DOMAIN:2380
                id=$(echo "$members" | grep -F ", $url," | cut -d, -f1)
                if [ $number -ge "$REPLICAS" ] && [ -n "$id" ]; then
                  etcdctl member remove "$id"
                elif [ $number -lt "$REPLICAS" ] && [ -z "$id" ]; then
                  etcdctl member add "$NAME-$number" --learner --peer-urls="$url"
                fi
              done
          envFrom: [{configMapRef: {name: {{ .Release.Name }}-scaling, optional: true}}]
          env:
            - {name: NAME, value: {{ quote .Release.Name }}}
            - {name: DOMAIN, value: {{ $domain }}}
            - {name: REPLICAS, value: {{ quote .Values.replicas }}}
            {{- include "pyetcd.login" . | nindent 12 }}
          resources: {requests: {cpu: 100m}, limits: {memory: 256Mi}}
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
        - {name: clients, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
