# A Quorate cluster with three voters. Push the image from packaging/release to your registry, set its name below, then run:
#   kubectl create secret generic quorate --from-literal=secret="$(head -c 32 /dev/urandom | base64)"
#   kubectl apply -f quorate.yaml
# Further replicas join as workers.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  clusterIP: None
  publishNotReadyAddresses: true         # nodes find each other before they serve
  selector: {app: quorate}
  ports:
    - {name: members, port: 7400}
    - {name: admin, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-clients
  labels: {app: quorate}
spec:
  selector: {app: quorate}
  ports:
    - {name: zookeeper, port: 2281}
    - {name: etcd, port: 2379}
    - {name: redis, port: 6379}
    - {name: sentinel, port: 26379}
    - {name: admin, port: 8080}
    - {name: webhdfs, port: 9870}
    - {name: s3, port: 9000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1                      # the other two are a majority
  selector:
    matchLabels: {app: quorate}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate
  labels: {app: quorate}
data:
  start.sh: |
    set -eu
    # The first process gets only the signals that it handles, and `wait` lets this one in at once.
    trap 'exit 143' TERM
    domain=quorate.$NAMESPACE.svc
    peers=quorate-0.$domain:8080,quorate-1.$domain:8080,quorate-2.$domain:8080
    node="--dir /var/lib/quorate/node --secret-file /etc/quorate-secret/secret --advertise $HOSTNAME.$domain"
    clients=quorate-clients.$NAMESPACE
    node="$node --also-named quorate-clients,$clients,$clients.svc,$clients.svc.$CLUSTER_DOMAIN"
    node="$node --also-named $HOSTNAME.quorate,$HOSTNAME.quorate.$NAMESPACE,$HOSTNAME.$domain.$CLUSTER_DOMAIN"
    # `init` exits with 1 if a peer belongs to a cluster.
    if [ "$HOSTNAME" = quorate-0 ]; then
      quorate init $node --peers "$peers" --no-start &
      wait $! || [ $? = 1 ]
    fi
    exec quorate join $node --via "$peers" --replace-same-address
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  serviceName: quorate
  replicas: 3
  podManagementPolicy: Parallel          # after an outage, a single pod has no quorum and would never become ready
  # A rolling update would stop a second voter while one is down. docs/running/kubernetes.md shows how to replace the pods.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
    spec:
      terminationGracePeriodSeconds: 75  # `shutdown_grace_ms`, and time to transfer leadership
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: quorate}
      automountServiceAccountToken: false
      containers:
        - name: quorate
          image: quorate:0.3.0
          command: [sh, /etc/quorate/start.sh]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: CLUSTER_DOMAIN       # for the certificates; set it before the first start
              value: cluster.local
          ports:
            - {name: members, containerPort: 7400}
            - {name: admin, containerPort: 8080}
          readinessProbe:                # fails on a pod that is cut off from the majority
            httpGet: {path: /ready/node, port: admin, scheme: HTTPS}
          startupProbe:
            tcpSocket: {port: admin}
            failureThreshold: 60         # a pod listens only once it has joined
          livenessProbe:
            tcpSocket: {port: admin}
            failureThreshold: 6
          resources:
            # The services' budgets divide the limit. With an equal request, the host has that memory for the pod.
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: start, mountPath: /etc/quorate}
            - {name: secret, mountPath: /etc/quorate-secret}
      volumes:
        - name: start
          configMap: {name: quorate}
        - name: secret
          secret: {secretName: quorate}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
