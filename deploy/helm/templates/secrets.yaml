{{- /* Both survive an uninstallation, as the volumes do: those belong to this cluster ID. */}}
{{- $installed := include "janus.secretData" . | fromYaml }}
{{- $secret := get $installed "cluster-secret" | b64dec | default (randAlphaNum 48) }}
{{- if not .Values.existingSecret }}
{{- if and (not (hasKey $installed "cluster-id")) (include "janus.hasVolumes" .) }}
  {{- fail (printf "the Secret %s with the cluster id is missing, but the cluster's volumes exist; restore it from a backup or with `helm rollback`, or delete the PersistentVolumeClaims to discard the cluster" .Release.Name) }}
{{- end }}
{{- $generated := dict "cluster-id" (print (randAlphaNum 21) "A") "cluster-secret" $secret "admin-password" (randAlphaNum 32) "zookeeper-password" (randAlphaNum 32) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote .Release.Name }}
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- range $key, $value := $installed }}
  {{ $key }}: {{ $value }}
  {{- end }}
  {{- range $key, $value := $generated }}{{ if not (hasKey $installed $key) }}
  {{ $key }}: {{ b64enc $value }}
  {{- end }}{{ end }}
{{- end }}

{{- if and (.Values.podMonitor).enabled (include "janus.hasMetricsSecret" .) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ print .Release.Name "-metrics" | quote }}
data:
  {{- /* As `janus security metrics-token` computes it. */}}
  metrics-token: {{ print "janus-metrics:" (trim $secret) | sha256sum | b64enc }}
{{- end }}

{{- if and .Values.security.issuerRef (not (and (include "janus.isSecured" .) .Values.security.tlsSecret)) }}
  {{- fail "security.issuerRef needs security.enabled, and in security.tlsSecret a name for the Secret that cert-manager writes" }}
{{- end }}
{{- if include "janus.isSecured" . }}
{{- $domain := include "janus.domain" . }}
{{- $names := list .Release.Name (print .Release.Name "." .Release.Namespace) (print .Release.Name "." .Release.Namespace ".svc") (print .Release.Name "." $domain) }}
{{- $addresses := list }}
{{- range $role := list "broker" "controller" }}
  {{- range $id := include "janus.ids" (list $ $role) | splitList " " }}
    {{- $names = append $names (printf "%s-%s-%s.%s" $.Release.Name $role $id $domain) }}
    {{- if and (eq $role "broker") $.Values.external.enabled }}
      {{- $host := replace "{id}" $id $.Values.external.host }}
      {{- if regexMatch "^[0-9.]+$" $host }}{{ $addresses = append $addresses $host }}{{ else }}{{ $names = append $names $host }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if .Values.security.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ quote .Release.Name }}
spec:
  issuerRef: {{ toJson .Values.security.issuerRef }}
  secretName: {{ quote .Values.security.tlsSecret }}
  commonName: {{ quote .Release.Name }}
  dnsNames: {{ uniq $names | toJson }}
  ipAddresses: {{ uniq $addresses | toJson }}
  usages: [digital signature, key encipherment, server auth, client auth]
  additionalOutputFormats: [{ type: CombinedPEM }]
{{- else if not .Values.security.tlsSecret }}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace (print .Release.Name "-tls")).data | default dict }}
{{- $request := list (uniq $names) (uniq $addresses) (int .Values.security.certificateSerial) | toJson | sha256sum | b64enc }}
{{- $data := $installed }}
{{- if ne $request (get $installed "request") }}
  {{- $ca := "" }}
  {{- if hasKey $installed "ca.key" }}
    {{- $ca = buildCustomCert (get $installed "ca.crt") (get $installed "ca.key") }}
  {{- else }}
    {{- $ca = genCA (print "Janus CA " .Release.Name) 3650 }}
  {{- end }}
  {{- $server := genSignedCert .Release.Name (uniq $addresses) (uniq $names) 365 $ca }}
  {{- $data = dict "request" $request "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) "tls-combined.pem" (print $server.Key $server.Cert | b64enc) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ print .Release.Name "-tls" | quote }}
  annotations: { helm.sh/resource-policy: keep }
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
