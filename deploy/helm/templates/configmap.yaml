{{- $installed := include "janus.installed" . | fromYaml }}
{{- $fixed := dict "security.enabled" (include "janus.isSecured" . | empty | not) "controllers.replicas" .Values.controllers.replicas }}
{{- if include "janus.hasEnsemble" . }}
  {{- $_ := set $fixed "zookeeper.replicas" .Values.zookeeper.replicas }}
{{- end }}
{{- range $key, $value := $fixed }}
  {{- if and (hasKey $installed $key) (ne (get $installed $key) (toString $value)) }}
    {{- fail (printf "%s is %s and cannot be changed while the cluster's volumes exist" $key (get $installed $key)) }}
  {{- end }}
{{- end }}
{{- if and .Release.IsInstall $installed (ne $installed.mode .Values.mode) }}
  {{- fail (printf "the cluster's volumes are in %s mode; install with that mode, and switch afterwards" $installed.mode) }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,35}$" .Release.Name) }}
  {{- fail "the release name must start with a letter, and have at most 36 letters, digits and hyphens" }}
{{- end }}
{{- with .Values.external }}
  {{- if and .enabled (not .host) }}
    {{- fail "external.host must name the host that outside clients dial" }}
  {{- else if and .enabled (eq .type "LoadBalancer") (not (contains "{id}" .host)) }}
    {{- fail "external.host must contain {id}, because each broker has its own LoadBalancer" }}
  {{- end }}
{{- end }}
{{- $connect := eq .Values.mode "zookeeper" | ternary (include "janus.zookeeperConnect" .) "" }}
{{- if and $connect (get $installed "zookeeper.connect") (ne (splitList "/" $connect | rest | join "/") (get $installed "zookeeper.connect" | splitList "/" | rest | join "/")) }}
  {{- fail "the chroot of zookeeper.connect cannot change in ZooKeeper mode; switch to raft first" }}
{{- end }}
{{- if and (eq (get $installed "mode") "zookeeper") $connect (hasKey $installed "zookeeper.replicas" | ne (hasKey $fixed "zookeeper.replicas")) }}
  {{- fail "the cluster cannot move between the chart's ensemble and yours in ZooKeeper mode; switch to raft first" }}
{{- end }}
{{- if and (eq (get $installed "mode") "raft") $connect (hasKey $fixed "zookeeper.replicas") (not (hasKey $installed "zookeeper.replicas")) }}
  {{- fail "the ensemble must run before the switch; first upgrade with zookeeper.enabled=true and --wait" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote .Release.Name }}
  annotations: { helm.sh/resource-policy: keep }
data:
  # For the next upgrade, rollback or installation.
  mode: {{ .Values.mode }}
  zookeeper.connect: {{ quote $connect }}
  {{- range $key, $value := $fixed }}
  {{ $key }}: {{ quote $value }}
  {{- end }}
  {{- range $mark := list "new.settings" "default.durability" }}
  {{- if include "janus.hasMark" (list $ $mark) }}
  {{ $mark }}: "true"
  {{- end }}
  {{- end }}
  # Not in the pod templates, so that a change restarts no pod.
  upgrade.check: {{ (include "janus.upgrade" . | fromYaml).check }}
  {{- range $role := list "broker" "controller" }}
  {{ $role }}.properties: | {{- include "janus.properties" (list $ $role) | trim | nindent 4 }}
  {{- end }}
  zoo.cfg: | {{- include "janus.zooCfg" . | trim | nindent 4 }}
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
