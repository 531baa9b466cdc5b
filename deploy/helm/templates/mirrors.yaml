{{- range $name, $values := .Values.mirrors }}{{ if $values }}
{{- $args := list $ $name }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-mirror-{{ $name }}
spec:
  replicas: 1
  # A second copier would write nothing twice, but the old one would still use its old arguments.
  strategy: { type: Recreate }
  selector: { matchLabels: {{ include "janus.mirrorSelector" $args | fromYaml | toJson }} }
  template: {{- include "janus.patched" (list (include "janus.mirrorPod" $args) $.Values.podTemplate $values.podTemplate) | nindent 4 }}
{{- end }}{{ end }}
