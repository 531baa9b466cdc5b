{{- if (.Values.podMonitor).enabled }}
{{- $hasOwn := include "janus.hasMetricsSecret" . }}
{{- $token := dict "name" (empty $hasOwn | ternary .Values.existingSecret (print .Release.Name "-metrics")) "key" "metrics-token" }}
{{- $login := or $hasOwn (include "janus.isSecured" .) | empty | ternary dict (dict "credentials" $token) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote .Release.Name }}
  labels: {{ .Values.podMonitor.labels | default dict | toJson }}
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: janus, app.kubernetes.io/instance: {{ quote .Release.Name }} }
  podMetricsEndpoints:
    - port: metrics
      {{- with $login }}
      authorization: {{ toJson . }}
      {{- end }}
      relabelings:
        # The job names that the alerting rules expect.
        - { targetLabel: job, sourceLabels: [__meta_kubernetes_pod_container_name], replacement: janus-$1 }
        # A pod's address changes with every restart.
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
      {{- if .Values.podMonitor.kafkaExporterRules }}
      # The rules of kafka-exporter.yml record these metrics again, for the whole cluster.
      metricRelabelings:
        - sourceLabels: [__name__]
          regex: (kafka_topic_partition_(current|oldest)_offset|kafka_consumergroup_current_offset)
          targetLabel: __name__
          replacement: scraped:$1
      {{- end }}
      {{- if include "janus.isSecured" . }}
      scheme: https
      tlsConfig:
        serverName: {{ quote .Release.Name }}
        ca: { secret: { name: {{ include "janus.tlsSecret" . | quote }}, key: ca.crt } }
      {{- end }}
    {{- if .Values.mirrors }}
    - port: mirror-metrics
      {{- with $login }}
      authorization: {{ toJson . }}
      {{- end }}
      relabelings:
        - { targetLabel: job, replacement: janus-mirror }
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
    {{- end }}
{{- end }}
