{{- $values := include "janus.backup" . | fromYaml }}
{{- if $values.enabled }}
{{- /* With another fsGroup or SELinux label than the broker's, mounting its volume would change all files. */}}
{{- $ofBrokers := dict "spec" (pick (dig "spec" dict (.Values.brokers.podTemplate | default dict)) "securityContext" "tolerations") }}
{{- range $id := include "janus.ids" (list . "broker") | splitList " " }}
{{- $labels := include "janus.backupLabels" (list $ $id) | fromYaml }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $.Release.Name }}-backup-{{ $id }}
  labels: {{ toJson $labels }}
spec:
  schedule: {{ quote $values.schedule }}
  timeZone: {{ quote $values.timeZone }}
  concurrencyPolicy: Forbid
  # All servers must restore from the same runs, and a new run would delete an earlier one.
  suspend: {{ ($.Values.restore).enabled | default false }}
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      backoffLimit: 2
      template: {{- include "janus.patched" (list (include "janus.backupPod" (list $ $id)) $.Values.podTemplate $ofBrokers $values.podTemplate) | nindent 8 }}
{{- end }}
{{- end }}
