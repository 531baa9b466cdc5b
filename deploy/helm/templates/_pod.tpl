{{/* The parts of a pod that servers, copiers, backups and hooks share. It ends with the volumes. */}}
{{- define "janus.pod" -}}
automountServiceAccountToken: false
# A Service named kafka would otherwise add KAFKA_* variables, which servers read as settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.platformAssignsUser }}
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
imagePullSecrets:
  {{- range .Values.image.pullSecrets }}
  - name: {{ quote . }}
  {{- else }} []
  {{- end }}
volumes:
  - { name: tmp, emptyDir: {} }
  - { name: chart, configMap: { name: {{ quote .Release.Name }} } }
  - { name: secrets, secret: { secretName: {{ include "janus.secret" . | quote }}, defaultMode: 288 } }
  {{- if include "janus.isSecured" . }}
  - name: tls
    secret:
      secretName: {{ include "janus.tlsSecret" . | quote }}
      defaultMode: 288
      items: [{ key: tls-combined.pem, path: tls-combined.pem }, { key: ca.crt, path: ca.crt }]
  {{- end }}
{{- end -}}

{{- define "janus.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
  seccompProfile: { type: RuntimeDefault }
{{- end -}}

{{- define "janus.image" -}}
{{- $image := printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) -}}
image: {{ list $image .Values.image.digest | compact | join "@" | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "janus.containerSecurity" . }}
{{- end -}}

{{/* A container of the Janus image. It ends with its volume mounts, which lack /tmp. Takes (list $ ROLE). */}}
{{- define "janus.container" -}}
{{- $ := index . 0 -}}
{{ include "janus.image" $ }}
env:
  # For the janus tool. They name no more than three brokers, so that scaling restarts no pod.
  - { name: JANUS_BOOTSTRAP, value: {{ slice (include "janus.endpoints" (list $ "broker" 9092) | splitList ",") 0 (min 3 $.Values.brokers.replicas) | join "," | quote }} }
  - { name: JANUS_SECRET_FILE, value: /etc/janus/secrets/cluster-secret }
  {{- if include "janus.isSecured" $ }}
  - { name: JANUS_COMMAND_CONFIG, value: /tmp/client.properties }
  {{- end }}
  {{- if eq (index . 1) "hook" }}
  # Before an upgrade, the ConfigMap still has the script of the installed chart.
  - { name: SCRIPT, value: {{ $.Files.Get "files/janus.sh" | replace "$" "$$" | quote }} }
  {{- else if has (index . 1) (list "broker" "controller") }}
  - { name: ID, valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } } }
  - { name: HOST, value: "{{ $.Release.Name }}-{{ index . 1 }}-$(ID).{{ include "janus.domain" $ }}" }
  {{- end }}
  {{- if eq (index . 1) "broker" }}
  {{- if $.Values.racks.enabled }}
  - { name: RACK, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
  - { name: NEEDS_RACK, value: "true" }
  {{- end }}
  {{- with $.Values.external }}{{ if .enabled }}
  - { name: EXTERNAL_HOST, value: {{ replace "{id}" "$(ID)" .host | quote }} }
  {{- if eq .type "NodePort" }}
  - { name: NODE_PORT_BASE, value: "{{ int .nodePortBase }}" }
  {{- end }}
  {{- end }}{{ end }}
  {{- end }}
volumeMounts:
  - { name: chart, mountPath: /etc/janus/chart }
  - { name: secrets, mountPath: /etc/janus/secrets }
  {{- if include "janus.isSecured" $ }}
  - { name: tls, mountPath: /etc/janus/tls }
  {{- end }}
{{- end -}}

{{- define "janus.zookeeperContainer" -}}
image: {{ quote .Values.zookeeper.image }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "janus.containerSecurity" . }}
command: [sh, /etc/janus/chart/zookeeper.sh]
env:
  - { name: ID, valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } } }
  {{- if include "janus.isSecured" . }}
  - { name: PASSWORD, valueFrom: { secretKeyRef: { name: {{ include "janus.secret" . | quote }}, key: zookeeper-password } } }
  {{- end }}
startupProbe:
  exec: { command: [bash, /etc/janus/chart/zookeeper-gate.sh] }
  periodSeconds: 3
  timeoutSeconds: 10
  failureThreshold: 201600
# It names its mode only while it is part of a quorum.
readinessProbe:
  exec: { command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/2181 && echo srvr >&3 && grep -q ^Mode <&3"] }
  periodSeconds: 3
  timeoutSeconds: 3
volumeMounts:
  - { name: tmp, mountPath: /tmp }
  - { name: chart, mountPath: /etc/janus/chart }
  - { name: data, mountPath: /data }
{{- end -}}
