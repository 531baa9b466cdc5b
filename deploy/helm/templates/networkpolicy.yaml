{{- if (.Values.networkPolicy).enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote .Release.Name }}
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: janus, app.kubernetes.io/instance: {{ quote .Release.Name }} }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/instance: {{ quote .Release.Name }} }
            matchExpressions: [{ key: app.kubernetes.io/name, operator: In, values: [janus, janus-hook, janus-backup] }]
    - ports: [{ port: 9092 }]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
    - ports: [{ port: 9404 }]
      {{- with .Values.networkPolicy.monitoring }}
      from: {{ toJson . }}
      {{- end }}
    {{- if .Values.external.enabled }}
    - ports: [{ port: 9095 }]
    {{- end }}
{{- end }}
