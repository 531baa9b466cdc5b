{{- $installed := include "janus.installed" . | fromYaml }}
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
  {{- $_ := set $steps "pre-upgrade" (append (get $steps "pre-upgrade") (print "drain " $leaving)) }}
  {{- $_ := set $steps "post-upgrade" (list (print "remove " $leaving)) }}
{{- end }}

{{- range $hook, $steps := $steps }}{{ if $steps }}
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
  template:
    spec:
      restartPolicy: Never
      {{- include "janus.pod" $ | nindent 6 }}
      nodeSelector: {{ toJson $.Values.controllers.nodeSelector }}
      tolerations: {{ toJson $.Values.controllers.tolerations }}
      containers:
        - name: janus
          command:
            - sh
            - -ec
            - |
              {{- range $steps }}
              sh /etc/janus/chart/janus.sh {{ . }}
              {{- end }}
          {{- include "janus.container" (list $ "hook") | nindent 10 }}
{{- end }}{{ end }}
---
{{- /* A rollback runs the hooks of its target. This one must work while the cluster is down or its Secret is lost. */}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-pre-rollback
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      {{- include "janus.pod" . | nindent 6 }}
      nodeSelector: {{ toJson .Values.controllers.nodeSelector }}
      tolerations: {{ toJson .Values.controllers.tolerations }}
      containers:
        - name: janus
          command:
            - sh
            - -c
            - |
              grep -qx {{ .Values.mode }} /etc/janus/chart/mode && exit
              echo "a rollback cannot switch the mode; roll back to the deployed revision in helm history, then upgrade" >&2
              exit 1
          {{- include "janus.image" . | nindent 10 }}
          volumeMounts: [{ name: chart, mountPath: /etc/janus/chart }]
