{{/* server.properties of a role, without the keys that differ between its pods. Takes (list $ ROLE). */}}
{{- define "janus.properties" -}}
{{- $ := index . 0 -}}
{{- $role := index . 1 -}}
{{- $secure := include "janus.isSecured" $ | empty | not -}}
{{- $protocol := ternary "SASL_SSL" "PLAINTEXT" $secure -}}
{{- $controllers := include "janus.endpoints" (list $ "controller" 9093) -}}

{{- $fixed := dict
  "log.dirs" (printf "/var/lib/janus/%s" $role)
  "janus.metrics.listener" "0.0.0.0:9404"
  "janus.cluster.secret.file" "/etc/janus/secrets/cluster-secret"
  "controller.quorum.bootstrap.servers" $controllers
  "inter.broker.listener.name" "REPLICATION"
  "listener.security.protocol.map" (printf "CLIENT:%s,EXTERNAL:%s,REPLICATION:%s,CONTROLLER:%s" $protocol $protocol $protocol (ternary "SSL" "PLAINTEXT" $secure)) -}}
{{- $defaults := dict "broker.heartbeat.interval.ms" 500 -}}

{{- if eq $role "broker" -}}
  {{- $_ := set $fixed "listeners" (print "CLIENT://:9092,REPLICATION://:9094" (ternary ",EXTERNAL://:9095" "" $.Values.external.enabled)) -}}
  {{- $backup := include "janus.backup" $ | fromYaml -}}
  {{- if $backup.enabled }}{{ $_ := set $defaults "janus.backup.max.age.ms" (mul $backup.maxAgeHours 3600000) }}{{ end -}}
{{- else -}}
  {{- $_ := set $fixed "listeners" "CONTROLLER://:9093" -}}
  {{- if eq $.Values.mode "raft" -}}
    {{- $voters := list -}}
    {{- range $index, $endpoint := splitList "," $controllers -}}
      {{- $voters = append $voters (printf "%d@%s" (add 101 $index) $endpoint) -}}
    {{- end -}}
    {{- $_ := set $fixed "controller.quorum.voters" (join "," $voters) -}}
  {{- else -}}
    {{- $_ := set $fixed "zookeeper.connect" (include "janus.zookeeperConnect" $) -}}
  {{- end -}}
  {{- $_ := set $defaults "broker.session.timeout.ms" 6000 -}}
  {{- $_ := set $defaults "controller.quorum.election.timeout.ms" 1000 -}}
{{- end -}}

{{- $hasInitialSettings := include "janus.hasMark" (list $ "new.settings") -}}
{{- if $hasInitialSettings -}}
  {{- $defaults = merge $defaults (dict "janus.balancing.enable" "true") -}}
{{- end -}}

{{- /* The cluster may run 0.5.0 or return to it, and the defaults of that release lose records. */ -}}
{{- if not (include "janus.hasMark" (list $ "default.durability")) -}}
  {{- $replicas := min 3 $.Values.brokers.replicas -}}
  {{- $minIsr := add1 (div $replicas 2) -}}
  {{- $defaults = merge $defaults (dict "default.replication.factor" $replicas "min.insync.replicas" $minIsr) -}}
  {{- if $hasInitialSettings }}{{ $_ := set $defaults "janus.healing.enable" "true" }}{{ end -}}
  {{- if eq $role "broker" -}}
    {{- $defaults = merge $defaults (dict "offsets.topic.replication.factor" $replicas
      "transaction.state.log.replication.factor" $replicas "transaction.state.log.min.isr" $minIsr) -}}
    {{- if $hasInitialSettings }}{{ $_ := set $defaults "janus.log.flush.at.min.isr" "true" }}{{ end -}}
  {{- end -}}
{{- end -}}

{{- if $secure -}}
  {{- $fixed = merge $fixed (dict
    "ssl.keystore.type" "PEM" "ssl.keystore.location" "/etc/janus/tls/tls-combined.pem"
    "ssl.truststore.type" "PEM" "ssl.truststore.location" "/etc/janus/tls/ca.crt"
    "janus.metrics.ssl.enable" "true") -}}
  {{- /* The certificate names every server, so it loses names when brokers leave. */ -}}
  {{- $defaults = merge $defaults (dict
    "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" "super.users" "User:admin"
    "ssl.allow.san.changes" "true" "zookeeper.set.acl" "true" "janus.jaas.file" "/tmp/jaas.conf") -}}
  {{- if eq $role "broker" -}}
    {{- $_ := set $defaults "sasl.enabled.mechanisms" "SCRAM-SHA-512,SCRAM-SHA-256" -}}
  {{- else -}}
    {{- if include "janus.hasEnsemble" $ -}}
      {{- $_ := set $defaults "janus.zookeeper.dedicated.connect" (include "janus.zookeeperConnect" $) -}}
    {{- end -}}
    {{- $_ := set $defaults "ssl.client.auth" "required" -}}
  {{- end -}}
{{- end -}}

{{- $all := merge dict $fixed $defaults -}}
{{- range $config := list $.Values.config (include "janus.values" . | fromYaml).config -}}
  {{- range $key, $value := $config -}}
    {{- if or (hasKey $fixed $key) (has $key (list "node.id" "broker.id" "advertised.listeners" "zookeeper.connect" "controller.quorum.voters")) -}}
      {{- fail (printf "config: the chart sets %s; remove it" $key) -}}
    {{- end -}}
    {{- /* YAML numbers arrive as floats, which would print as 1e+09. */ -}}
    {{- if and (kindIs "float64" $value) (eq (floor $value) $value) -}}
      {{- if or (ge $value 9e15) (le $value -9e15) -}}
        {{- fail (printf "config: put the value of %s in quotes; Helm rounds large numbers" $key) -}}
      {{- end -}}
      {{- $value = int64 $value -}}
    {{- end -}}
    {{- if not (kindIs "invalid" $value) }}{{ $_ := set $all $key $value }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- range $key, $value := $all }}
{{ $key }}={{ toString $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{ end -}}

{{- define "janus.zooCfg" -}}
dataDir=/data
clientPort=2181
tickTime=250
syncLimit=8
initLimit=40
maxSessionTimeout=40000
maxClientCnxns=0
autopurge.purgeInterval=1
admin.enableServer=false
4lw.commands.whitelist=srvr,ruok,mntr,stat
# A server cannot bind to its name if that resolves to its Service, as it does with hostNetwork.
quorumListenOnAllIPs=true
# Without the domain, a server finds its own name in /etc/hosts. After a reinstallation, DNS can still
# have the old address of its Service, which ZooKeeper 3.8.0 would advertise until its next restart.
{{- range $id := include "janus.ids" (list . "zookeeper") | splitList " " }}
server.{{ $id }}={{ $.Release.Name }}-zookeeper-{{ $id }}:2888:3888
{{- end }}
{{- if include "janus.isSecured" . }}
authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
{{- /* A rolling restart cannot add these: the first new server could not join the others. */}}
{{- $installed := include "janus.installed" . | fromYaml }}
{{- if or .Release.IsInstall (not (hasKey $installed "zookeeper.replicas")) (contains "quorum.auth" (get $installed "zoo.cfg")) }}
quorum.auth.enableSasl=true
quorum.auth.learnerRequireSasl=true
quorum.auth.serverRequireSasl=true
# FIPS mode excludes DIGEST-MD5.
fips-mode=false
{{- end }}
{{- end }}
{{ end -}}
