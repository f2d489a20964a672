apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "headwater.name" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "headwater.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "headwater.nodes" . | nindent 6 }}
