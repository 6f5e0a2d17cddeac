{{- $name := include "confman.name" . }}
{{- $domain := include "confman.domain" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if lt (int .Values.replicas) (int (dig "spec" "replicas" 0 $running)) }}
{{- if not .Values.membersRemoved }}
{{- fail "fewer pods would leave dead members that count towards the quorum: remove them with `confman member remove`, and then set membersRemoved=true" }}
{{- else if eq (dig "metadata" "annotations" "confman/members-removed" "" $running) "true" }}
{{- fail "membersRemoved is still set from an earlier upgrade: first upgrade with membersRemoved=false and the current replicas" }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "confman.labels" . | nindent 4 }}
  annotations:
    confman/members-removed: {{ .Values.membersRemoved | default false | quote }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.replicas }}
  # No member becomes ready alone, so they have to start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "confman.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "confman.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      {{- with include "confman.serviceAccount" . }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      automountServiceAccountToken: {{ (.Values.vault).kubernetesLogin | default false }}
      terminationGracePeriodSeconds: 60
      {{- include "confman.pod" . | nindent 6 }}
      {{- if .Values.oneMemberPerNode }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "confman.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: confman
          image: {{ include "confman.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - server
            {{- range $key, $value := include "confman.settings" . | fromYaml }}
            {{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
            - {{ printf "--%s=%v" $key (ternary (int64 $value) $value (kindIs "float64" $value)) | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # For the command line under `kubectl exec`.
            - name: CONFMAN_ENDPOINT
              value: $(POD_NAME).{{ $domain }}:2379
            - name: CONFMAN_CACERT
              value: /etc/confman/tls/ca.crt
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            {{- range include "confman.ports" . | fromYamlArray }}
            - {name: {{ .name }}, protocol: {{ .protocol }}, containerPort: {{ .targetPort }}}
            {{- end }}
          # A member answers no probe while it waits for the others or reads its checkpoint.
          startupProbe:
            httpGet: {path: /health/live, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /health/live, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          # A rolling update or a drain stops at a sealed member, so that the others stay unsealed.
          readinessProbe:
            httpGet: {path: "/health/ready?prefer=unsealed", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          securityContext: {{- include "confman.securityContext" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/confman}
            - {name: tls, mountPath: /etc/confman/tls, readOnly: true}
            - {name: credentials, mountPath: /etc/confman/credentials, readOnly: true}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tls
          secret:
            secretName: {{ .Values.tls.secretName | default (printf "%s-tls" $name) | quote }}
            defaultMode: 288  # 0440
        - name: credentials
          secret:
            secretName: {{ .Values.credentials.secretName | default (printf "%s-credentials" $name) | quote }}
            defaultMode: 288  # 0440
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
