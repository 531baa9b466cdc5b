{{- $roles := list "broker" "controller" }}
{{- if include "janus.hasEnsemble" . }}{{ $roles = append $roles "zookeeper" }}{{ end }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.security.enabled }}
{{- range $role := $roles }}
{{- $args := list $ $role }}
{{- $values := include "janus.values" $args | fromYaml }}
{{- $selector := include "janus.selector" $args | fromYaml }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
spec:
  maxUnavailable: 1
  selector: { matchLabels: {{ toJson $selector }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
spec:
  serviceName: {{ quote $.Release.Name }}
  replicas: {{ $values.replicas }}
  ordinals: { start: {{ eq $role "controller" | ternary 101 1 }} }
  # The first start needs all controllers. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # Time for clients and the other servers to reconnect before the next pod stops.
  minReadySeconds: 3
  selector: { matchLabels: {{ toJson $selector }} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ $values.storage.size }} } }
  template:
    metadata:
      labels: {{ toJson $selector }}
      annotations:
        {{- $config := eq $role "zookeeper" | ternary (include "janus.zooCfg" $) "" }}
        {{- if not $config }}{{ $config = include "janus.properties" $args }}{{ end }}
        checksum/config: {{ sha256sum $config | quote }}
        {{- with $values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "janus.pod" $ | nindent 6 }}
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
          {{- include "janus.zookeeperContainer" $ | nindent 10 }}
          {{- else }}
          command: [sh, /etc/janus/chart/janus.sh, {{ $role }}]
          ports: [{ name: metrics, containerPort: 9404 }]
          # Holds up an update or an eviction until this server has caught up, for at most a week.
          startupProbe:
            httpGet: { path: /in-sync, port: metrics, scheme: {{ $scheme }} }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 604800
          readinessProbe:
            httpGet: { path: /readyz, port: metrics, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /healthz, port: metrics, scheme: {{ $scheme }} }
            timeoutSeconds: 10
            failureThreshold: 6
          {{- include "janus.container" $args | nindent 10 }}
            - { name: data, mountPath: /var/lib/janus }
          {{- end }}
{{- end }}
