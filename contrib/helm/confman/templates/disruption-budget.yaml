apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "confman.name" . }}
  labels: {{- include "confman.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "confman.selector" . | nindent 6 }}
