{{- $account := include "confman.serviceAccount" . }}
{{- $annotations := (.Values.serviceAccount).annotations }}
{{- if and .Values.serviceAccountName $annotations }}
{{- fail "the chart does not change the existing account in serviceAccountName: annotate it yourself, and remove serviceAccount.annotations" }}
{{- end }}
{{- if and $account (not .Values.serviceAccountName) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account | quote }}
  labels: {{- include "confman.labels" . | nindent 4 }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- if (.Values.vault).kubernetesLogin }}
{{- if not .Values.vault.enabled }}
{{- fail "vault.kubernetesLogin needs vault.enabled=true" }}
{{- end }}
---
# Lets the members check the tokens of other pods with a TokenReview.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: confman:{{ .Release.Namespace }}:{{ include "confman.name" . }}:token-review
  labels: {{- include "confman.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator"}
subjects:
  - {kind: ServiceAccount, name: {{ $account | quote }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
