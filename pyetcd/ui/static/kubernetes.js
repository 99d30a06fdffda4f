// Reads the objects that Kubernetes stores: protobuf messages in an envelope that names their kind.

import { guess, readFields, toBase64, toText } from "./protobuf.js";

const MAGIC = "k8s\0";

// The fields of common messages, as NUMBER:NAME, followed by :TYPE unless it is a string or a number. A list's
// type ends with "*". An Opaque field is a message whose own fields are unknown.
const TYPES = {
  Meta:
    "1:name 2:generateName 3:namespace 4:selfLink 5:uid 6:resourceVersion 7:generation 8:creationTimestamp:Time" +
    " 9:deletionTimestamp:Time 10:deletionGracePeriodSeconds 11:labels:Map 12:annotations:Map" +
    " 13:ownerReferences:Owner* 14:finalizers:Text* 17:managedFields:Hidden",
  Owner: "1:kind 3:name 4:uid 5:apiVersion 6:controller:Bool 7:blockOwnerDeletion:Bool",
  Reference: "1:kind 2:namespace 3:name 4:uid 5:apiVersion 6:resourceVersion 7:fieldPath",
  Condition: "1:type 2:status 3:lastProbeTime:Time 4:lastTransitionTime:Time 5:reason 6:message",
  WorkloadCondition: "1:type 2:status 3:lastTransitionTime:Time 4:reason 5:message",
  DeploymentCondition: "1:type 2:status 4:reason 5:message 6:lastUpdateTime:Time 7:lastTransitionTime:Time",
  Selector: "1:matchLabels:Map",

  "v1/Pod": "1:metadata:Meta 2:spec:PodSpec 3:status:PodStatus",
  Template: "1:metadata:Meta 2:spec:PodSpec",
  PodSpec:
    "1:volumes:Opaque 2:containers:Container* 3:restartPolicy 4:terminationGracePeriodSeconds 6:dnsPolicy" +
    " 7:nodeSelector:Map 8:serviceAccountName 9:serviceAccount 10:nodeName 11:hostNetwork:Bool" +
    " 14:securityContext:Opaque 18:affinity:Opaque 19:schedulerName 20:initContainers:Container* 22:tolerations:Toleration*" +
    " 24:priorityClassName 25:priority 30:enableServiceLinks:Bool 31:preemptionPolicy",
  Toleration: "1:key 2:operator 3:value 4:effect 5:tolerationSeconds",
  Container:
    "1:name 2:image 3:command:Text* 4:args:Text* 5:workingDir 6:ports:Port* 7:env:Variable* 8:resources:Resources" +
    " 9:volumeMounts:Mount* 10:livenessProbe:Opaque 11:readinessProbe:Opaque 13:terminationMessagePath 14:imagePullPolicy" +
    " 15:securityContext:Opaque 20:terminationMessagePolicy 22:startupProbe:Opaque",
  Port: "1:name 2:hostPort 3:containerPort 4:protocol 5:hostIP",
  Variable: "1:name 2:value 3:valueFrom:Opaque",
  Resources: "1:limits:Quantities 2:requests:Quantities",
  Mount: "1:name 2:readOnly:Bool 3:mountPath 4:subPath",
  PodStatus:
    "1:phase 2:conditions:Condition* 3:message 4:reason 5:hostIP 6:podIP 7:startTime:Time" +
    " 8:containerStatuses:ContainerStatus* 9:qosClass 10:initContainerStatuses:ContainerStatus*",
  ContainerStatus:
    "1:name 2:state:Opaque 3:lastState:Opaque 4:ready:Bool 5:restartCount 6:image 7:imageID 8:containerID 9:started:Bool",

  "v1/ConfigMap": "1:metadata:Meta 2:data:Map 3:binaryData:BytesMap 4:immutable:Bool",
  "v1/Secret": "1:metadata:Meta 2:data:BytesMap 3:type 5:immutable:Bool",
  "v1/Service": "1:metadata:Meta 2:spec:ServiceSpec 3:status:Opaque",
  ServiceSpec:
    "1:ports:ServicePort* 2:selector:Map 3:clusterIP 4:type 5:externalIPs:Text* 7:sessionAffinity" +
    " 8:loadBalancerIP 10:externalName 17:ipFamilyPolicy 18:clusterIPs:Text* 19:ipFamilies:Text*",
  ServicePort: "1:name 2:protocol 3:port 4:targetPort:NumberOrText 5:nodePort 6:appProtocol",
  "v1/Namespace": "1:metadata:Meta 2:spec:NamespaceSpec 3:status:NamespaceStatus",
  NamespaceSpec: "1:finalizers:Text*",
  NamespaceStatus: "1:phase",
  "v1/Event":
    "1:metadata:Meta 2:involvedObject:Reference 3:reason 4:message 5:source:Opaque 6:firstTimestamp:Time" +
    " 7:lastTimestamp:Time 8:count 9:type 10:eventTime:Time 12:action 14:reportingComponent 15:reportingInstance",

  "apps/v1/Deployment": "1:metadata:Meta 2:spec:DeploymentSpec 3:status:DeploymentStatus",
  DeploymentSpec:
    "1:replicas 2:selector:Selector 3:template:Template 4:strategy:Strategy 5:minReadySeconds 6:revisionHistoryLimit" +
    " 7:paused:Bool 9:progressDeadlineSeconds",
  Strategy: "1:type 2:rollingUpdate:RollingUpdate",
  RollingUpdate: "1:maxUnavailable:NumberOrText 2:maxSurge:NumberOrText",
  DeploymentStatus:
    "1:observedGeneration 2:replicas 3:updatedReplicas 4:availableReplicas 5:unavailableReplicas" +
    " 6:conditions:DeploymentCondition* 7:readyReplicas",
  "apps/v1/ReplicaSet": "1:metadata:Meta 2:spec:ReplicaSetSpec 3:status:ReplicaSetStatus",
  ReplicaSetSpec: "1:replicas 2:selector:Selector 3:template:Template 4:minReadySeconds",
  ReplicaSetStatus:
    "1:replicas 2:fullyLabeledReplicas 3:observedGeneration 4:readyReplicas 5:availableReplicas" +
    " 6:conditions:WorkloadCondition*",
  "apps/v1/StatefulSet": "1:metadata:Meta 2:spec:StatefulSetSpec 3:status:Opaque",
  StatefulSetSpec: "1:replicas 2:selector:Selector 3:template:Template 5:serviceName 6:podManagementPolicy",
  "apps/v1/DaemonSet": "1:metadata:Meta 2:spec:DaemonSetSpec 3:status:Opaque",
  DaemonSetSpec: "1:selector:Selector 2:template:Template 4:minReadySeconds 6:revisionHistoryLimit",

  "coordination.k8s.io/v1/Lease": "1:metadata:Meta 2:spec:LeaseSpec",
  LeaseSpec: "1:holderIdentity 2:leaseDurationSeconds 3:acquireTime:Time 4:renewTime:Time 5:leaseTransitions",
};
// The placeholder for the content of an Opaque field
const FOLDED = "…";
// The one field that every other kind has as well
const ANY_KIND = "1:metadata:Meta";

const readMap = (readValue) => (bytes) => {
  const { 1: [name] = [], 2: [value] = [] } = byNumber(readFields(bytes) ?? []);
  return [name ? toText(name) : "", value ? readValue(value) : ""];
};
const MAPS = {
  Map: readMap(toText),
  BytesMap: readMap(toBase64),
  Quantities: readMap((bytes) => guess(bytes)["1"] ?? ""),
};
const VALUES = {
  Bool: (value) => value !== 0n,
  Text: (value) => (typeof value === "bigint" ? value : (toText(value) ?? toBase64(value))),
  Time(bytes) {
    const { 1: [seconds] = [] } = byNumber(readFields(bytes) ?? []);
    return seconds ? new Date(Number(seconds) * 1000).toISOString().replace(".000", "") : null;
  },
  NumberOrText(bytes) {
    const { 1: [type] = [], 2: [number] = [], 3: [text] = [] } = byNumber(readFields(bytes) ?? []);
    return type ? toText(text) : (number ?? 0n);
  },
};

// Returns an object such as {apiVersion, kind, metadata}, or null if the bytes are not a Kubernetes object. With
// `isFolded`, unknown fields are omitted; otherwise they follow the known ones as field_NUMBER.
export function readKubernetes(bytes, { isFolded = false } = {}) {
  if (!MAGIC.split("").every((character, index) => bytes[index] === character.charCodeAt(0))) return null;
  const { 1: [type] = [], 2: [raw] = [] } = byNumber(readFields(bytes.subarray(MAGIC.length)) ?? []);
  if (!type || !raw) return null;
  const { 1: [version] = [], 2: [name] = [] } = byNumber(readFields(type) ?? []);
  const fields = readFields(raw);
  if (!version || !name || !fields) return null;
  const [apiVersion, kind] = [toText(version), toText(name)];
  return { apiVersion, kind, ...toObject(fields, TYPES[`${apiVersion}/${kind}`] ?? ANY_KIND, isFolded) };
}

function toObject(fields, type, isFolded) {
  const known = new Map(
    type.split(" ").map((field) => field.split(":")).map(([number, ...description]) => [number, description]),
  );
  const isUnknown = ([number]) => !known.has(number);
  const numbered = Object.entries(byNumber(fields)).sort((a, b) => isUnknown(a) - isUnknown(b));
  const object = {};
  for (const [number, values] of numbered) {
    if (isFolded && !known.has(number)) continue;
    // Don't use the bare number as the name, because JavaScript would order it first.
    const [name, kind = "Text"] = known.get(number) ?? [`field_${number}`, "Opaque"];
    if (kind === "Hidden") continue;
    const read = kind.replace("*", "");
    const readOne = (value) => readValue(value, read, isFolded);
    if (read in MAPS) object[name] = Object.fromEntries(values.map(MAPS[read]));
    else if (isFolded && read === "Opaque") object[name] = values.some((value) => value.length) ? FOLDED : "";
    else object[name] = kind.endsWith("*") || values.length > 1 ? values.map(readOne) : readOne(values[0]);
  }
  // Kubernetes also encodes empty fields, so filter them out.
  return Object.fromEntries(Object.entries(object).filter(([, value]) => value !== "" && value !== null));
}

function readValue(value, type, isFolded) {
  if (type in VALUES) return VALUES[type](value);
  const fields = type in TYPES && readFields(value);
  return fields ? toObject(fields, TYPES[type], isFolded) : guess(value);
}

// Returns {NUMBER: [value, ...]}.
function byNumber(fields) {
  const values = {};
  for (const { number, value } of fields) (values[number] ??= []).push(value);
  return values;
}
