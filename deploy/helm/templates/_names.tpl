{{/* Templates named for one role take (list $ ROLE), with the role broker, controller or zookeeper. */}}

{{- define "janus.values" -}}
{{- $ := index . 0 -}}
{{- get $.Values (get (dict "broker" "brokers" "controller" "controllers" "zookeeper" "zookeeper") (index . 1)) | toYaml -}}
{{- end -}}

{{/* The IDs of a role's servers, separated by spaces. They are also the ordinals of its pods. */}}
{{- define "janus.ids" -}}
{{- $first := eq (index . 1) "controller" | ternary 101 1 -}}
{{- seq $first (int (add $first (include "janus.values" . | fromYaml).replicas -1)) -}}
{{- end -}}

{{- define "janus.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* HOST:PORT,... of a role. Takes (list $ ROLE PORT). */}}
{{- define "janus.endpoints" -}}
{{- $ := index . 0 -}}
{{- $role := index . 1 -}}
{{- $port := index . 2 -}}
{{- $endpoints := list -}}
{{- range $id := include "janus.ids" . | splitList " " -}}
{{- $endpoints = append $endpoints (printf "%s-%s-%s.%s:%d" $.Release.Name $role $id (include "janus.domain" $) $port) -}}
{{- end -}}
{{- join "," $endpoints -}}
{{- end -}}

{{- define "janus.selector" -}}
app.kubernetes.io/name: janus
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end -}}

{{- define "janus.secret" -}}
{{ .Values.existingSecret | default .Release.Name }}
{{- end -}}

{{/* Not empty if the chart runs ZooKeeper. */}}
{{- define "janus.hasEnsemble" -}}
{{- if and (not .Values.zookeeper.connect) (or .Values.zookeeper.enabled (eq .Values.mode "zookeeper")) }}true{{ end -}}
{{- end -}}

{{- define "janus.roles" -}}
broker controller{{ if include "janus.hasEnsemble" . }} zookeeper{{ end }}
{{- end -}}

{{- define "janus.tlsSecret" -}}
{{ .Values.security.tlsSecret | default (print .Release.Name "-tls") }}
{{- end -}}

{{/* Repeats the defaults, because `--reuse-values` omits those that the installed chart did not have. */}}
{{- define "janus.upgrade" -}}
{{ merge dict (.Values.upgrade | default dict) (dict "check" "allow-downtime" "drainThrottle" "50MB" "drainTimeoutSeconds" 240) | toYaml }}
{{- end -}}

{{- define "janus.zookeeperConnect" -}}
{{ .Values.zookeeper.connect | default (printf "%s/janus" (include "janus.endpoints" (list . "zookeeper" 2181))) }}
{{- end -}}

{{/* Not empty if the cluster has volumes, which survive an uninstallation. */}}
{{- define "janus.hasVolumes" -}}
{{- range $pod := list "broker-1" "controller-101" -}}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%s" $.Release.Name $pod) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* The data of the installed ConfigMap. Empty for a new cluster, and if the chart is only rendered. */}}
{{- define "janus.installed" -}}
{{- if or .Release.IsUpgrade (include "janus.hasVolumes" .) -}}
{{ (lookup "v1" "ConfigMap" .Release.Namespace .Release.Name).data | default dict | toYaml }}
{{- end -}}
{{- end -}}

{{/*
Not empty for `helm install` on empty volumes. A tool that only renders the chart cannot tell its upgrades from an
installation. It needs existingSecret, and finds no list.
*/}}
{{- define "janus.isNew" -}}
{{- if not (or .Release.IsUpgrade (include "janus.hasVolumes" .)) -}}
{{- if or (not .Values.existingSecret) (lookup "v1" "ConfigMap" .Release.Namespace "") }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* "true" if the ConfigMap has a mark that only a new installation gives it. Takes (list $ MARK). */}}
{{- define "janus.hasMark" -}}
{{- $ := index . 0 -}}
{{- include "janus.isNew" $ | default (get (include "janus.installed" $ | fromYaml) (index . 1)) -}}
{{- end -}}

{{/* Not empty with TLS, SCRAM and ACLs. Without a choice, a new cluster has them, and another stays as it is. */}}
{{- define "janus.isSecured" -}}
{{- $choice := .Values.security.enabled -}}
{{- if not (kindIs "bool" $choice) -}}
  {{- $choice = include "janus.hasMark" (list . "security.enabled") -}}
{{- end -}}
{{- if eq (toString $choice) "true" -}}
true
{{- else if ne (toString $choice) "false" -}}
  {{- fail "set security.enabled: true for a new cluster, or the value with which this one was installed; the chart cannot tell which it is" -}}
{{- end -}}
{{- end -}}

{{/* The data of the Secret with the cluster id, if it exists and the chart can read it. */}}
{{- define "janus.secretData" -}}
{{ (lookup "v1" "Secret" .Release.Namespace (include "janus.secret" .)).data | default dict | toYaml }}
{{- end -}}

{{/* Not empty if the chart knows the cluster secret, and so writes the token for Prometheus into a Secret. */}}
{{- define "janus.hasMetricsSecret" -}}
{{- if or (not .Values.existingSecret) (hasKey (include "janus.secretData" . | fromYaml) "cluster-secret") }}true{{ end -}}
{{- end -}}
