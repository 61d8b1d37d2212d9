{{/*
Holds a rolling update while a pod is not ready. With podManagementPolicy Parallel, the StatefulSet controller waits only for pods with
higher ordinals, and it deletes pods without asking the PodDisruptionBudget.

The parameter is the StatefulSet and not the other pods, because only its `replicas` tell an update from a scale-down.
*/}}
{{- define "rookery.objects.update-guard" }}
{{- with $guard := include "rookery.updateGuard" . }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $guard }}
  labels: {{- include "rookery.labels" $ | nindent 4 }}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints: {{- include "rookery.podDeletions" $ | nindent 4 }}
  matchConditions:
    # Where the controller manager does not use service accounts, the controller is recognised by its request: kubectl, the garbage
    # collector and the kubelet send a propagation policy or preconditions.
    - name: sent-by-statefulset-controller
      expression: >-
        request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller' ||
        !request.userInfo.username.startsWith('system:serviceaccount:') &&
        !has(request.options.propagationPolicy) && !has(request.options.preconditions)
  variables:
    - name: owned
      expression: oldObject.metadata.?ownerReferences.orValue([]).exists(owner, owner.uid == params.metadata.uid)
    - name: serving
      expression: >-
        !has(oldObject.metadata.deletionTimestamp) && oldObject.status.phase == 'Running' &&
        oldObject.status.?conditions.orValue([]).exists(condition, condition.type == 'Ready' && condition.status == 'True')
    - name: index
      expression: int(oldObject.metadata.name.substring(size(params.metadata.name) + 1)) - params.spec.?ordinals.?start.orValue(0)
    - name: scaledAway
      expression: variables.index < 0 || variables.index >= params.spec.replicas
    - name: ready
      expression: params.status.?readyReplicas.orValue(0)
    # Pods that are being scaled away count until they have handed over their sessions and exited.
    - name: expected
      expression: "params.status.replicas > params.spec.replicas ? params.status.replicas : params.spec.replicas"
  validations:
    - expression: "!variables.owned || !variables.serving || variables.scaledAway || variables.ready >= variables.expected"
      reason: Forbidden
      messageExpression: >-
        'the update waits because only ' + string(variables.ready) + ' of ' + string(variables.expected) + ' pods are ready, and ' +
        'continues when all are. If a pod needs the update to become ready, delete that pod with kubectl delete pod.'
    {{- if include "rookery.scalesDown" $ }}
    # The controller deletes all surplus pods at once, so those with higher ordinals may still count as ready.
    - expression: >-
        !variables.owned || !variables.serving || !variables.scaledAway ||
        variables.ready - (params.status.replicas > variables.index && variables.index >= 0 ? params.status.replicas - 1 - variables.index : 0) >
        (params.spec.replicas < 3 ? params.spec.replicas : 3)
      reason: Forbidden
      messageExpression: "'the scale-down waits because too few of the remaining pods are ready'"
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $guard }}
  labels: {{- include "rookery.labels" $ | nindent 4 }}
spec:
  policyName: {{ $guard }}
  validationActions: [Deny]
  paramRef: {{- include "rookery.guardParameter" $ | nindent 4 }}
---
# This policy allows everything and outlives the release. When the last binding with a StatefulSet as its parameter is deleted, the API
# server stops updating its cache of StatefulSets until it restarts (kubernetes/kubernetes#130887). After a rollback or a reinstall,
# the guard would then decide on stale data.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $guard }}-cache
  labels: {{- include "rookery.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints: {{- include "rookery.podDeletions" $ | nindent 4 }}
  validations: [{expression: "true"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $guard }}-cache
  labels: {{- include "rookery.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  policyName: {{ $guard }}-cache
  validationActions: [Audit]
  paramRef: {{- include "rookery.guardParameter" $ | nindent 4 }}
{{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.update-guard") }}
