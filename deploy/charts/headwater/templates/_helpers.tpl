{{- define "headwater.name" -}}
{{- $usual := contains "headwater" .Release.Name | ternary .Release.Name (print .Release.Name "-headwater") -}}
{{ .Values.fullnameOverride | default ($usual | trunc 48 | trimSuffix "-") }}
{{- end }}

{{/* The host name for clients, and the domain of the pods. */}}
{{- define "headwater.host" -}}
{{ include "headwater.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}
{{- define "headwater.domain" -}}
{{ include "headwater.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "headwater.release" -}}
app.kubernetes.io/name: headwater
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "headwater.nodes" -}}
{{ include "headwater.release" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "headwater.labels" -}}
{{ include "headwater.release" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The value of a setting. Helm would print a large number as 8.64e+07. */}}
{{- define "headwater.value" -}}
{{ if kindIs "string" . }}{{ . }}{{ else if kindIs "slice" . }}{{ join "," . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}

{{/* The security protocol of clients. */}}
{{- define "headwater.protocol" -}}
{{ if .Values.security.usersSecret }}SASL_{{ end }}{{ if .Values.security.tlsSecret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* The settings of all nodes, except for the list of nodes. */}}
{{- define "headwater.settings" -}}
{{- $tls := not (empty .Values.security.tlsSecret) }}
{{- $protocol := include "headwater.protocol" . -}}
log.dirs=/var/lib/kafka/data/headwater
listeners=CLIENTS://:9092,NODES://:9192{{ if .Values.external.enabled }},EXTERNAL://:9094{{ end }}
listener.security.protocol.map=CLIENTS:{{ $protocol }},EXTERNAL:{{ $protocol }},NODES:{{ ternary "SSL" $protocol $tls }}
inter.broker.listener.name=NODES
{{- if $tls }}
listener.name.nodes.ssl.client.auth=required
ssl.truststore.location=/etc/headwater/tls/ca.crt
{{- else if .Values.security.usersSecret }}
listener.name.nodes.sasl.enabled.mechanisms=SCRAM-SHA-512
{{- end }}
{{- if .Values.security.usersSecret }}
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:{{ ternary .Values.security.nodeSubject "headwater-node" $tls }}{{ with get .Values.config "super.users" }};{{ join ";" . }}{{ end }}
{{- end }}
{{- with .Values.topics }}
headwater.initial.topics=
  {{- range . }}{{ .name }}:{{ .partitions }}:{{ .replicas }}
    {{- range $key, $value := .config }}:{{ $key }}=[{{ include "headwater.value" $value }}]{{ end }},
  {{- end }}
{{- end }}
{{- range $key, $value := omit .Values.config "super.users" }}
{{ $key }}={{ include "headwater.value" $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}

{{/* What the pods of the nodes and of the backup share. */}}
{{- define "headwater.pod" -}}
automountServiceAccountToken: false
# A Service named `kafka` would add variables that look like settings.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with concat .Values.image.pullSecrets (.Values.global.imagePullSecrets | default list) }}
{{- $secrets := list }}
{{- range . }}{{ $secrets = append $secrets (kindIs "string" . | ternary (dict "name" .) .) }}{{ end }}
imagePullSecrets: {{- uniq $secrets | toYaml | nindent 2 }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ toYaml (dict $key $value) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "headwater.container" -}}
{{- $repository := required "set `image.repository`" .Values.image.repository }}
{{- with .Values.global.imageRegistry }}
{{- $repository = print (trimSuffix "/" .) "/" (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") }}
{{- end -}}
image: "{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables for files/client.sh, except for the user. */}}
{{- define "headwater.client" -}}
- {name: HEADWATER_CLIENT_CONFIG_FILE, value: /tmp/client.properties}
- {name: CLIENT_PROTOCOL, value: {{ include "headwater.protocol" . }}}
{{- end }}

{{- define "headwater.mounts" -}}
- {name: config, mountPath: /etc/headwater/config, readOnly: true}
- {name: tmp, mountPath: /tmp}
{{- if .Values.security.tlsSecret }}
- {name: tls, mountPath: /etc/headwater/tls, readOnly: true}
{{- end }}
{{- if .Values.security.usersSecret }}
- {name: users, mountPath: /etc/headwater/users, readOnly: true}
{{- end }}
{{- end }}
