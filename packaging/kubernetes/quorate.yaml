# A three-node Quorate cluster. Set the image name (see packaging/Dockerfile), then run:
#   kubectl apply -f quorate.yaml
# Clients connect to quorate-clients:2181 (ZooKeeper) and quorate-clients:2379 (etcd).
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  clusterIP: None
  publishNotReadyAddresses: true         # members find each other before they serve
  selector: {app: quorate}
  ports:
    - {name: members, port: 7400}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-clients
  labels: {app: quorate}
spec:
  selector: {app: quorate}
  ports:
    - {name: zookeeper, port: 2181}
    - {name: etcd, port: 2379}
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
    node=$((${HOSTNAME##*-} + 1)) data=/var/lib/quorate/data config=/var/lib/quorate/serve.toml
    {
      echo "node = $node"
      echo "data_dir = \"$data\""
      for id in 1 2 3; do
        echo "[[members]]"
        echo "id = $id"
        echo "member = \"quorate-$((id - 1)).quorate:7400\""
        [ "$id" != "$node" ] || echo "member_listen = \"0.0.0.0:7400\""
        echo "zookeeper = \"0.0.0.0:2181\""
        echo "etcd = \"0.0.0.0:2379\""
        echo "admin = \"127.0.0.1:8080\""
      done
    } >"$config"
    # The cluster id must be the same on all three nodes and unique to this cluster.
    [ -e "$data/identity.json" ] || quorate format --dir "$data" --node "$node" --cluster 1
    exec quorate serve --config "$config"
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  serviceName: quorate
  replicas: 3
  podManagementPolicy: Parallel          # a single pod has no quorum and would never become ready
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 7400, runAsGroup: 7400, fsGroup: 7400}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: quorate}
      containers:
        - name: quorate
          image: registry.example/quorate:0.1
          command: [sh, /etc/quorate/start.sh]
          ports:
            - {name: members, containerPort: 7400}
            - {name: zookeeper, containerPort: 2181}
            - {name: etcd, containerPort: 2379}
          readinessProbe:
            httpGet: {path: /readyz, port: etcd}
          livenessProbe:
            httpGet: {path: /livez, port: etcd}
            initialDelaySeconds: 60      # a large log takes a while to read
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 512Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: start, mountPath: /etc/quorate}
      volumes:
        - name: start
          configMap: {name: quorate}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
