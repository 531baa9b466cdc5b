{{/* The labels of a mirror's pod. Takes (list $ NAME). */}}
{{- define "janus.mirrorSelector" -}}
{{ include "janus.selector" (list (index . 0) "mirror") }}
janus/mirror: {{ index . 1 | quote }}
{{- end -}}

{{/* The pod template of a copier. Takes (list $ NAME). */}}
{{- define "janus.mirrorPod" -}}
{{- $ := index . 0 -}}
{{- $name := index . 1 -}}
{{- $values := get $.Values.mirrors $name -}}
metadata:
  labels: {{ include "janus.mirrorSelector" . | fromYaml | toJson }}
  annotations: {{ $values.podAnnotations | default dict | toJson }}
spec:
  {{- include "janus.pod" $ | nindent 2 }}
    - { name: source, secret: { secretName: {{ quote $values.sourceSecret }}, defaultMode: 288 } }
  nodeSelector: {{ $values.nodeSelector | default dict | toJson }}
  tolerations: {{ $values.tolerations | default list | toJson }}
  containers:
    - name: mirror
      resources: {{ $values.resources | default (dict "requests" (dict "cpu" "100m" "memory" "256Mi")) | toJson }}
      command: [sh, /etc/janus/chart/janus.sh, mirror]
      args:
        - {{ quote $name }}
        - --source=/etc/janus/source/source.properties
        - --metrics=0.0.0.0:9404
        {{- range $flag := list "topics" "groups" "excludeTopics" "excludeGroups" "prefix" "rate" }}{{ with get $values $flag }}
        {{- /* Kubernetes would expand $(NAME) in a regular expression. */}}
        - {{ printf "--%s=%s" (kebabcase $flag) . | replace "$" "$$" | quote }}
        {{- end }}{{ end }}
      # Not named metrics like the servers' port, because the copier serves HTTP also in a secured cluster.
      ports: [{ name: mirror-metrics, containerPort: 9404 }]
      # The copier responds once it has checked both clusters, and exits if it cannot.
      startupProbe:
        httpGet: { path: /healthz, port: mirror-metrics }
        periodSeconds: 2
        failureThreshold: 300
      readinessProbe:
        httpGet: { path: /readyz, port: mirror-metrics }
        timeoutSeconds: 5
      livenessProbe:
        httpGet: { path: /healthz, port: mirror-metrics }
        timeoutSeconds: 10
        failureThreshold: 6
      {{- include "janus.container" (list $ "mirror") | nindent 6 }}
        - { name: tmp, mountPath: /tmp }
        - { name: source, mountPath: /etc/janus/source }
{{- end -}}
