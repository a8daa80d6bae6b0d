{{- /* `helm uninstall` doesn't delete hooks, so each one has to clean up after itself. */}}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- /* Helm 3 would delete the pod before `helm test --logs` reads it, and then fail. Helm 4.1.0 is known to wait. */}}
{{- if semverCompare ">=4.1.0-0" .Capabilities.HelmVersion.Version }}
  {{- $_ := set $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- end -}}
# Joins the fleet the same way a service does.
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
# The autoscaler stops all brokers above maxReplicas at once, so this hook rejects an upgrade or
# rollback if the messages wouldn't fit. It tries each broker three times, then assumes average
# usage for it. If no broker responds, the check is skipped so that you can repair the fleet.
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
  # Keep the log for an hour after a rejection, since not every tool prints hook output.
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
              node -e '
                const args = ["lib/cli/index.js", "brokers", "--json", "--brokers=dns+{{ include "fleet.fullname" . }}-broker:6379"];
                let [brokers, answering] = [[], []];
                for (let attempt = 0; attempt < 3 && (answering.length === 0 || answering.length < brokers.length); attempt++) {
                  const { stdout } = child_process.spawnSync("node", args, { stdio: ["ignore", "pipe", "inherit"] });
                  const found = JSON.parse(stdout).brokers;
                  const answered = found.filter(broker => broker.usedBytes !== null);
                  if (answered.length >= answering.length) {
                    [brokers, answering] = [found, answered];
                  }
                }
                if (answering.length === 0) {
                  console.log("Skipped the capacity check because no broker responded.");
                  process.exit(0);
                }
                const size = {{ ternary .Values.autoscaling.maxReplicas "brokers.length" .Values.autoscaling.enabled }};
                const room = Math.floor(0.85 * size * {{ include "fleet.mebibytes" .Values.redis.maxmemory }});
                const average = answering.reduce((sum, broker) => sum + broker.usedBytes / answering.length, 0);
                const used = Math.ceil(average * brokers.length / 2 ** 20);
                console.log(`${answering.length} of ${brokers.length} brokers responded. The fleet holds about ${used} MiB, and this revision has room for ${room} MiB.`);
                if (used > room) {
                  console.log("If this was a rollback, Helm will refuse upgrades until you roll back to the running revision.");
                  process.exit(1);
                }'
