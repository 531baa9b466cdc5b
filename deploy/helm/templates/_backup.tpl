{{/* Repeats the defaults, because `--reuse-values` omits those that the installed chart did not have. */}}
{{- define "janus.backup" -}}
{{- $defaults := dict "schedule" "0 0 * * *" "timeZone" "Etc/UTC" "maxAgeHours" 36 "keep" 3 "resources" (dict "requests" (dict "cpu" "100m" "memory" "128Mi")) -}}
{{ merge dict (.Values.backup | default dict) $defaults | toYaml }}
{{- end -}}

{{/* An item of a pod's volumes. */}}
{{- define "janus.backupVolume" -}}
{{- $source := (.Values.backup).volume | default dict -}}
{{- if ne (len $source) 1 -}}
  {{- fail "backup.volume must name one volume source, such as persistentVolumeClaim: { claimName: NAME }" -}}
{{- end -}}
- {{ merge (dict "name" "backup") $source | toJson }}
{{- end -}}

{{/* The directory with the parts, as an argument. Kubernetes would expand $(NAME) in it. */}}
{{- define "janus.backupDirectory" -}}
{{ list "/mnt/backup" (.Values.backup).directory | compact | join "/" | replace "$" "$$" }}
{{- end -}}

{{/* The labels of a broker's backups. Takes (list $ ID). */}}
{{- define "janus.backupLabels" -}}
app.kubernetes.io/name: janus-backup
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
janus/backup-of: {{ (index . 0).Release.Name }}-broker-{{ index . 1 }}
{{- end -}}

{{/* The pod template of a broker's backups. Takes (list $ ID). */}}
{{- define "janus.backupPod" -}}
{{- $ := index . 0 -}}
{{- $broker := printf "%s-broker-%s" $.Release.Name (index . 1) -}}
{{- $values := include "janus.backup" $ | fromYaml -}}
metadata:
  labels: {{ include "janus.backupLabels" . | fromYaml | toJson }}
spec:
  restartPolicy: Never
  # An interrupted run leaves the earlier ones intact.
  terminationGracePeriodSeconds: 1
  {{- include "janus.pod" $ | nindent 2 }}
    - { name: data, persistentVolumeClaim: { claimName: data-{{ $broker }} } }
    {{- include "janus.backupVolume" $ | nindent 4 }}
  tolerations: {{ toJson $.Values.brokers.tolerations }}
  # Only pods on the broker's node can mount its volume.
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: { matchLabels: { statefulset.kubernetes.io/pod-name: {{ $broker }} } }
  containers:
    - name: backup
      resources: {{ toJson $values.resources }}
      command: [sh, /etc/janus/chart/janus.sh, backup, {{ index . 1 | quote }}, {{ $broker }}.{{ include "janus.domain" $ }}]
      args:
        - {{ include "janus.backupDirectory" $ | print "--to=" | quote }}
        - --no-create
        - --keep={{ int $values.keep }}
        {{- with $values.rate }}
        - --rate={{ . }}
        {{- end }}
      {{- include "janus.container" (list $ "backup") | nindent 6 }}
        - { name: tmp, mountPath: /tmp }
        # Writable, because a complete run leaves its time for the broker.
        - { name: data, mountPath: /var/lib/janus }
        - { name: backup, mountPath: /mnt/backup }
{{- end -}}

{{/* The init container of a broker or controller. Takes (list $ ROLE). */}}
{{- define "janus.restoreContainer" -}}
{{- $ := index . 0 -}}
{{- $voters := list -}}
{{- range $index, $endpoint := include "janus.endpoints" (list $ "controller" 9093) | splitList "," -}}
  {{- $voters = append $voters (printf "%d@%s" (add 101 $index) $endpoint) -}}
{{- end -}}
- name: restore
  resources: {{ (include "janus.values" . | fromYaml).resources | toJson }}
  command: [sh, /etc/janus/chart/janus.sh, restore, {{ index . 1 }}, {{ join "," $voters | quote }}]
  args:
    - {{ include "janus.backupDirectory" $ | print "--from=" | quote }}
    {{- with $.Values.restore }}
    {{- with .before }}
    - {{ print "--before=" . | quote }}
    {{- end }}
    {{- range .without }}
    - --without={{ int . }}
    {{- end }}
    {{- if .acceptDataLoss }}
    - --accept-data-loss
    {{- end }}
    {{- if .acceptExpiration }}
    - --accept-expiration
    {{- end }}
    {{- end }}
  {{- include "janus.container" . | nindent 2 }}
    - { name: tmp, mountPath: /tmp, subPath: restore }
    - { name: data, mountPath: /var/lib/janus }
    - { name: backup, mountPath: /mnt/backup, readOnly: true }
{{- end -}}
