{{- /* `helm uninstall` deletes no hooks, so each hook has to go by itself. */}}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- /* Helm 3 would delete the pod before `helm test --logs` reads it, and then fail. Helm 4.1.0 is known to wait. */}}
{{- if semverCompare ">=4.1.0-0" .Capabilities.HelmVersion.Version }}
  {{- $_ := set $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- end -}}
# It joins the fleet as a service does.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "fleet.fullname" . }}-doctor
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge (include "fleet.podLabels" . | fromYaml) (include "fleet.labels" . | fromYaml) | toYaml | nindent 4 }}
    {{ include "fleet.memberLabel" . }}
  annotations: {{ merge $hook (.Values.podAnnotations | default dict) | toJson }}
spec:
  {{- include "fleet.hookSpec" (list . "doctor") | nindent 2 }}
      args: [doctor, --no-queues, --expect={{ .Values.autoscaling.minReplicas }}, --wait=60]
---
# Above maxReplicas, the autoscaler stops all extra brokers at once. So this hook refuses an upgrade or a
# rollback if the messages would not fit. A fleet that does not answer passes, so that you can repair it.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "fleet.metadata" (list . "check-capacity") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # After a refusal, the log stays for an hour: not each tool that runs hooks prints it.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "fleet.podLabels" . | nindent 8 }}
        {{ include "fleet.memberLabel" . }}
      annotations: {{ .Values.podAnnotations | default dict | toJson }}
    spec:
      {{- include "fleet.hookSpec" (list . "check-capacity") | nindent 6 }}
          command:
            - sh
            - -c
            - |
              node cli/index.js brokers --json --brokers=dns+{{ include "fleet.fullname" . }}-broker:6379 | node -e '
                const { brokers } = JSON.parse(fs.readFileSync(0));
                const size = {{ ternary .Values.autoscaling.maxReplicas "brokers.length" .Values.autoscaling.enabled }};
                const room = Math.floor(0.85 * size * {{ include "fleet.mebibytes" .Values.redis.maxmemory }});
                const used = Math.ceil(brokers.reduce((sum, broker) => sum + broker.usedBytes, 0) / 2 ** 20);
                console.log(`${brokers.length} brokers were found, and hold ${used} MiB. This revision has room for ${room} MiB.`);
                if (used > room) {
                  console.log("After a refused rollback, roll back to the revision that runs. Until then, Helm refuses upgrades.");
                  process.exit(1);
                }'
