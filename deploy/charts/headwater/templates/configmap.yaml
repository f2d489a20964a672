{{- $name := include "headwater.name" . }}
{{- $nodes := list }}
{{- range until (int .Values.replicas) }}
{{- $nodes = append $nodes (printf "%s-%d.%s:9192" $name . (include "headwater.domain" $)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "headwater.labels" . | nindent 4 }}
data:
  server.properties: |
    controller.quorum.bootstrap.servers={{ join "," $nodes }}
    {{- include "headwater.settings" . | nindent 4 }}
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
