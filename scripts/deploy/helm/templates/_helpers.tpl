{{/* With `--reuse-values`, a release lacks the values that are newer than it, so the templates repeat their defaults. */}}

{{/* The labels of a component. Takes the top context and the component's name. */}}
{{- define "dynamo.labels" -}}
app.kubernetes.io/name: dynamo
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* What all pods have in common. */}}
{{- define "dynamo.pod" -}}
# A Service named dynamo would set DYNAMO_PORT and other variables that look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  {{- with .Values.user | default 65532 | int64 }}
  runAsUser: {{ . }}
  runAsGroup: {{ . }}
  fsGroup: {{ . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "dynamo.container" -}}
image: {{ required "the value `image` is missing; set it to the image in your registry" .Values.image | quote }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Further entries of a list. */}}
{{- define "dynamo.entries" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* A pod that runs `dynamo`. Takes the top context, and the container's name and arguments. */}}
{{- define "dynamo.client" -}}
{{- $name := index . 1 }}
{{- $arguments := index . 2 }}
{{- with first . }}
{{- $backup := .Values.backup }}
{{- include "dynamo.pod" . }}
restartPolicy: Never
{{- with $backup.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
containers:
  - name: {{ $name }}
    {{- include "dynamo.container" . | nindent 4 }}
    command: [dynamo]
    args: {{ toJson $arguments }}
    env:
      # Files end with the pod, so a backup or an export to /tmp must fail.
      - {name: TMPDIR, value: /scratch}
      - name: JOB_NAME
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/job-name']"}}
      {{- if $backup.authority }}
      - {name: SSL_CERT_FILE, value: /etc/s3/authority.pem}
      {{- end }}
      {{- include "dynamo.entries" $backup.env | indent 6 }}
    {{- with $backup.secret }}
    envFrom:
      # Without the Secret, other commands still run, and a backup fails with a message.
      - secretRef: {name: {{ quote . }}, optional: true}
    {{- end }}
    volumeMounts:
      - {name: client, mountPath: /etc/dynamo, readOnly: true}
      - {name: temporary, mountPath: /scratch}
      {{- if $backup.authority }}
      - {name: s3, mountPath: /etc/s3, readOnly: true}
      {{- end }}
      {{- include "dynamo.entries" $backup.volumeMounts | indent 6 }}
volumes:
  - name: client
    secret:
      secretName: {{ .Release.Name }}-client
      defaultMode: 288 # 0440: the group of fsGroup reads the files.
      items:
        - {key: client.toml, path: client.toml}
        - {key: ca.pem, path: identity/ca.pem}
        - {key: certificate.pem, path: identity/certificate.pem}
        - {key: key.pem, path: identity/key.pem}
  - {name: temporary, emptyDir: {}}
  {{- if $backup.authority }}
  - {name: s3, configMap: {name: {{ .Release.Name }}-s3}}
  {{- end }}
  {{- include "dynamo.entries" $backup.volumes | indent 2 }}
{{- end }}
{{- end }}
