{{- if .Values.metrics.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "headwater.name" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "headwater.labels" $ | nindent 4 }}
    {{- with .Values.metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "headwater.nodes" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ .Values.metrics.interval }}
      # The alert rules expect one job for each cluster, with a name that starts with `headwater`, and stable instances.
      relabelings:
        - {targetLabel: job, replacement: headwater/{{ .Release.Namespace }}/{{ .Release.Name }}}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- if .Values.security.tlsSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ include "headwater.host" . }}
        ca: {secret: {name: {{ .Values.security.tlsSecret }}, key: ca.crt}}
      {{- end }}
      {{- if .Values.security.usersSecret }}
      basicAuth:
        username: {name: {{ .Values.metrics.loginSecret }}, key: username}
        password: {name: {{ .Values.metrics.loginSecret }}, key: password}
      {{- end }}
{{- end }}
