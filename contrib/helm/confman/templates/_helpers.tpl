{{/* The name of every object. A pod's revision label adds 11 characters and may have 63. */}}
{{- define "confman.name" -}}
{{- if gt (len .Release.Name) 52 }}{{ fail "the release name may have at most 52 characters" }}{{ end -}}
{{ .Release.Name }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "confman.domain" -}}
{{ include "confman.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "confman.selector" -}}
app.kubernetes.io/name: confman
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "confman.labels" -}}
{{ include "confman.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "confman.members" -}}
{{- $name := include "confman.name" . }}
{{- range $i := until (int .Values.replicas) }}
{{- if $i }},{{ end }}{{ $name }}-{{ $i }}={{ $name }}-{{ $i }}.{{ include "confman.domain" $ }}:2380
{{- end }}
{{- end }}
