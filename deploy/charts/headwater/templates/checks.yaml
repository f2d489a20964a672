{{- /* Rejects values that would leave a cluster open, unreachable or without its data. */}}
{{- with .Values }}
{{- if ne (empty .security.tlsSecret) (empty .security.usersSecret) }}
  {{- fail "set both `security.tlsSecret` and `security.usersSecret`" }}
{{- end }}
{{- if and .external.enabled (not .security.tlsSecret) (not .external.allowInsecure) }}
  {{- fail "access from outside needs `security`, or `external.allowInsecure`" }}
{{- end }}
{{- if and .external.enabled (eq .external.type "LoadBalancer") (not (contains "{index}" .external.host)) }}
  {{- fail "each load balancer needs its own name: set `external.host` to a name with `{index}`" }}
{{- end }}
{{- if and .metrics.enabled .security.tlsSecret (not .metrics.loginSecret) }}
  {{- fail "the metrics of a secured cluster need `metrics.loginSecret`" }}
{{- end }}
{{- $isOnVolume := and .backup.claim (regexMatch "^/backup(/|$)" .backup.location) }}
{{- if and .backup.enabled (not (hasPrefix "s3://" .backup.location)) (not $isOnVolume) }}
  {{- fail "`backup.location` must be s3://BUCKET/PREFIX, or a directory below /backup with `backup.claim`" }}
{{- end }}
{{- range $key, $_ := pick .config "node.id" "broker.id" "broker.rack" "log.dir" "log.dirs" "listeners" "advertised.listeners" "listener.security.protocol.map" "inter.broker.listener.name" "controller.quorum.bootstrap.servers" "headwater.initial.topics" "headwater.initial.users" }}
  {{- fail (printf "the chart sets `%s`: remove it from `config`" $key) }}
{{- end }}
{{- range .topics }}
  {{- if gt (int .replicas) (int $.Values.replicas) }}
    {{- fail (printf "the topic `%s` has more replicas than there are nodes" .name) }}
  {{- end }}
{{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "headwater.name" .) }}
{{- if lt (int $.Values.replicas) (min 3 .spec.replicas) }}
  {{- fail "a cluster cannot shrink to fewer than three nodes, because its internal topics would lose replicas" }}
{{- end }}
{{- end }}
