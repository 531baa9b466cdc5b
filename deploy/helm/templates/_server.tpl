{{/* The pod template of a role, with the user's changes. Takes (list $ ROLE). */}}
{{- define "janus.serverTemplate" -}}
{{- include "janus.patched" (list (include "janus.serverPod" .) (index . 0).Values.podTemplate (include "janus.values" . | fromYaml).podTemplate) -}}
{{- end -}}

{{/* Holds up an update or an eviction until the server has caught up, for at most a week. Takes the scheme. */}}
{{- define "janus.inSyncProbe" -}}
startupProbe:
  httpGet: { path: /in-sync, port: 9404, scheme: {{ . }} }
  periodSeconds: 1
  timeoutSeconds: 5
  failureThreshold: 604800
{{- end -}}

{{- define "janus.serverPod" -}}
{{- $args := . -}}
{{- $ := index . 0 -}}
{{- $role := index . 1 -}}
{{- $values := include "janus.values" . | fromYaml -}}
{{- $selector := include "janus.selector" . | fromYaml -}}
{{- $scheme := include "janus.isSecured" $ | empty | ternary "HTTP" "HTTPS" -}}
metadata:
  labels: {{ toJson $selector }}
  annotations:
    {{- $config := eq $role "zookeeper" | ternary (include "janus.zooCfg" $) "" }}
    {{- if not $config }}{{ $config = include "janus.properties" $args }}{{ end }}
    checksum/config: {{ sha256sum $config | quote }}
    kubectl.kubernetes.io/default-container: {{ $role }}
    {{- with $values.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- include "janus.pod" $ | nindent 2 }}
  {{- if and ($.Values.restore).enabled (ne $role "zookeeper") }}
    {{- include "janus.backupVolume" $ | nindent 4 }}
  initContainers: {{- include "janus.restoreContainer" $args | nindent 4 }}
  {{- end }}
  terminationGracePeriodSeconds: 120
  nodeSelector: {{ toJson $values.nodeSelector }}
  tolerations: {{ toJson $values.tolerations }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
  affinity:
    podAntiAffinity:
      {{- if eq $.Values.antiAffinity "required" }}
      requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ toJson $term }} }]
      {{- end }}
  {{- if $.Values.racks.enabled }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      labelSelector: { matchLabels: {{ toJson $selector }} }
  {{- end }}
  containers:
    - name: {{ $role }}
      resources: {{ toJson $values.resources }}
      {{- if eq $role "zookeeper" }}
      {{- include "janus.zookeeperContainer" $ | nindent 6 }}
      {{- else }}
      command: [sh, /etc/janus/chart/janus.sh, {{ $role }}]
      ports: [{ name: metrics, containerPort: 9404 }]
      {{- include "janus.inSyncProbe" $scheme | nindent 6 }}
      readinessProbe:
        httpGet: { path: /readyz, port: metrics, scheme: {{ $scheme }} }
        periodSeconds: 2
        timeoutSeconds: 5
      livenessProbe:
        httpGet: { path: /healthz, port: metrics, scheme: {{ $scheme }} }
        timeoutSeconds: 10
        failureThreshold: 6
      {{- include "janus.container" $args | nindent 6 }}
        - { name: tmp, mountPath: /tmp }
        - { name: data, mountPath: /var/lib/janus }
    # An update stops the next lower pod once this one is ready, whatever the state of the others. So this container
    # becomes ready only when this server is in sync and that one can stop.
    - name: update-gate
      command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
      resources: { requests: { cpu: 10m, memory: 32Mi } }
      {{- include "janus.inSyncProbe" $scheme | nindent 6 }}
      readinessProbe:
        exec: { command: [sh, /etc/janus/chart/janus.sh, gate, {{ $role }}] }
        periodSeconds: 5
        timeoutSeconds: 60
      {{- include "janus.container" $args | nindent 6 }}
        - { name: tmp, mountPath: /tmp, subPath: update-gate }
      {{- end }}
{{- end -}}
