{{- /* No Service depends on readiness: leaders keep serving without controllers, and a starting server must be reached. */}}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
spec:
  publishNotReadyAddresses: true
  selector: {{- include "janus.selector" (list $ "broker") | nindent 4 }}
  ports: [{ name: clients, port: 9092 }]
{{- $ports := dict
  "broker" (dict "clients" 9092 "replication" 9094 "metrics" 9404)
  "controller" (dict "controller" 9093 "metrics" 9404)
  "zookeeper" (dict "clients" 2181 "quorum" 2888 "election" 3888) }}
{{- if not (include "janus.hasEnsemble" .) }}{{ $_ := unset $ports "zookeeper" }}{{ end }}
{{- range $role, $ports := $ports }}
{{- range $id := include "janus.ids" (list $ $role) | splitList " " }}
{{- $pod := printf "%s-%s-%s" $.Release.Name $role $id }}
---
# Its address outlives the pod, so no client or server waits for a cached name to expire.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: {{ $pod }} }
  ports:
    {{- range $name, $port := $ports }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
{{- if and (eq $role "broker") $.Values.external.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-external
  annotations: {{- toYaml $.Values.external.annotations | replace "{id}" $id | nindent 4 }}
spec:
  type: {{ $.Values.external.type }}
  {{- with $.Values.external.sourceRanges }}
  {{- if ne $.Values.external.type "LoadBalancer" }}{{ fail "external.sourceRanges needs external.type=LoadBalancer" }}{{ end }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: {{ $pod }} }
  ports:
    - name: external
      port: 9095
      {{- if eq $.Values.external.type "NodePort" }}
      nodePort: {{ add $.Values.external.nodePortBase $id }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
