{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "headwater.name" $ }}-backup
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "headwater.labels" $ | nindent 4 }}
spec:
  # A backup has one writer.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "headwater.release" . | nindent 6 }}
      app.kubernetes.io/component: backup
  template:
    metadata:
      labels:
        {{- include "headwater.release" . | nindent 8 }}
        app.kubernetes.io/component: backup
    spec:
      {{- include "headwater.pod" . | nindent 6 }}
      {{- with $backup.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      containers:
        - name: backup
          {{- include "headwater.container" . | nindent 10 }}
          command: [bash, -euc, '. /etc/headwater/config/client.sh; exec headwater backup --follow "$@"', backup]
          args:
            {{- range prepend $backup.args $backup.location }}
            - {{ include "headwater.value" . | quote }}
            {{- end }}
          env:
            - {name: HEADWATER_BOOTSTRAP, value: "{{ include "headwater.host" . }}:9092"}
            {{- include "headwater.client" . | nindent 12 }}
            - {name: CLIENT_USER, value: {{ quote $backup.user }}}
          {{- with $backup.envSecret }}
          envFrom: [{secretRef: {name: {{ . }}}}]
          {{- end }}
          resources: {{- toYaml $backup.resources | nindent 12 }}
          volumeMounts:
            {{- include "headwater.mounts" . | nindent 12 }}
            {{- if $backup.claim }}
            - {name: backup, mountPath: /backup}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ include "headwater.name" . }}}}
        - {name: tmp, emptyDir: {medium: Memory}}
        {{- with $backup.claim }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ . }}}}
        {{- end }}
        # Neither the key of the nodes nor the passwords of other users.
        {{- if .Values.security.tlsSecret }}
        - name: tls
          secret:
            secretName: {{ .Values.security.tlsSecret }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
        {{- if .Values.security.usersSecret }}
        - name: users
          secret:
            secretName: {{ .Values.security.usersSecret }}
            items: [{key: {{ quote $backup.user }}, path: {{ quote $backup.user }}}]
        {{- end }}
{{- end }}
