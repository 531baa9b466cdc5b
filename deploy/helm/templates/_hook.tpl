{{/* The pod template of a hook. Takes (list $ HOOK STEPS). */}}
{{- define "janus.hookPod" -}}
{{- $ := index . 0 -}}
metadata:
  labels:
    app.kubernetes.io/name: janus-hook
    app.kubernetes.io/instance: {{ quote $.Release.Name }}
spec:
  restartPolicy: Never
  {{- include "janus.pod" $ | nindent 2 }}
  nodeSelector: {{ toJson $.Values.controllers.nodeSelector }}
  tolerations: {{ toJson $.Values.controllers.tolerations }}
  containers:
    - name: janus
      {{- if eq (index . 1) "pre-rollback" }}
      # It must work while the cluster is down or its Secret is lost.
      command:
        - sh
        - -c
        - |
          grep -qx {{ $.Values.mode }} /etc/janus/chart/mode && exit
          echo "a rollback cannot switch the mode; roll back to the deployed revision in helm history, then upgrade" >&2
          exit 1
      {{- include "janus.image" $ | nindent 6 }}
      volumeMounts: [{ name: chart, mountPath: /etc/janus/chart }]
      {{- else }}
      command:
        - sh
        - -ec
        - |
          {{- range index . 2 }}
          sh -c "$SCRIPT" janus.sh {{ . }}
          {{- end }}
      {{- include "janus.container" (list $ "hook") | nindent 6 }}
        - { name: tmp, mountPath: /tmp }
      {{- end }}
{{- end -}}
