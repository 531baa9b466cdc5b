{{- $installed := include "janus.installed" . | fromYaml }}
{{- $upgrade := include "janus.upgrade" . | fromYaml }}
{{- $steps := dict "pre-upgrade" list "post-upgrade" list }}

{{- /* Also if ZooKeeper is about to be removed: the cluster may have been switched to it by hand. */}}
{{- $losesEnsemble := and (hasKey $installed "zookeeper.replicas") (not (include "janus.hasEnsemble" .)) }}
{{- if and $installed (or (ne $installed.mode .Values.mode) $losesEnsemble) }}
  {{- $switch := eq .Values.mode "raft" | ternary "switch raft" (print "switch zookeeper '" (include "janus.zookeeperConnect" .) "'") }}
  {{- $_ := set $steps "pre-upgrade" (list $switch) }}
{{- end }}

{{- $brokers := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace (print .Release.Name "-broker")) }}
{{- if gt (int $brokers) (int .Values.brokers.replicas) }}
  {{- $leaving := seq (int (add1 .Values.brokers.replicas)) (int $brokers) }}
  {{- $_ := set $steps "pre-upgrade" (append (get $steps "pre-upgrade") (printf "drain %s %d %s" $upgrade.drainThrottle (int $upgrade.drainTimeoutSeconds) $leaving)) }}
  {{- $_ := set $steps "post-upgrade" (list (print "remove " $leaving)) }}
{{- end }}

{{- /* An update starts with the highest pod of a role. Each new pod then checks the next one. */}}
{{- $checks := list }}
{{- range $role := include "janus.roles" . | splitList " " }}
  {{- $args := list $ $role }}
  {{- $running := lookup "apps/v1" "StatefulSet" $.Release.Namespace (print $.Release.Name "-" $role) }}
  {{- $count := min (dig "spec" "replicas" 0 $running) (include "janus.values" $args | fromYaml).replicas }}
  {{- $changes := include "janus.serverTemplate" $args | sha256sum | ne (dig "metadata" "annotations" "checksum/template" "" $running) }}
  {{- if and $count $changes (ne $upgrade.check "none") }}
    {{- $ids := slice (include "janus.ids" $args | splitList " ") 0 $count }}
    {{- if eq $upgrade.check "strict" }}
      {{- range $ids }}{{ $checks = append $checks (print "check " $role " " .) }}{{ end }}
    {{- else }}
      {{- $checks = append $checks (print "check " $role " " (last $ids) " --allow-downtime") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* Checked again after a switch or a drain, which take time. */}}
{{- $before := get $steps "pre-upgrade" }}
{{- $_ := set $steps "pre-upgrade" (empty $before | ternary $checks (concat $checks $before $checks)) }}

{{- /* A rollback runs the hooks of its target. */}}
{{- $_ := set $steps "pre-rollback" list }}

{{- range $hook, $steps := $steps }}{{ if or $steps (eq $hook "pre-rollback") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $hook }}
  annotations:
    helm.sh/hook: {{ $hook }}
    # A failed one stays, for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # Helm's --timeout does not end a Job.
  activeDeadlineSeconds: {{ add $upgrade.drainTimeoutSeconds 900 }}
  template: {{- include "janus.patched" (list (include "janus.hookPod" (list $ $hook $steps)) $.Values.podTemplate ($.Values.hooks).podTemplate) | nindent 4 }}
{{- end }}{{ end }}
