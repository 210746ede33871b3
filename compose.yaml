# A cluster of three nodes and the console, for development and for an application's tests:
#
#   docker compose up --wait      builds the image if it is missing, and returns when the cluster serves
#   docker compose logs console   shows the console's URL
#   docker compose down           stops it; `--volumes` also deletes its data
#
# The nodes use plain text and authenticate no one, so their ports are published only on 127.0.0.1. Don't keep real
# books here. docs/operating/install.md#with-docker-compose shows how to pay.
#
# The cluster's id is fixed. Give your application JANGBU_CLUSTER_ID=c0ffee00000000000000000000000000.
name: jangbu

x-jangbu: &jangbu
  image: ${JANGBU_IMAGE:-localhost/jangbu:dev}
  # node1 pulls or builds the image for all services.
  pull_policy: never
  cap_drop: [ALL]

x-endpoints: &endpoints
  JANGBU_GRPC_ENDPOINTS: node1:7400,node2:7400,node3:7400

x-node: &node
  <<: *jangbu
  # A node finishes its calls before it stops.
  stop_grace_period: 30s

# A node's settings come from these variables and from its command, so its configuration file is empty.
x-settings: &settings
  <<: *endpoints
  JANGBU__DATA_DIR: /var/lib/jangbu
  # The timeouts of "loopback" are too short for a busy laptop's virtual machine.
  JANGBU__NETWORK: metro
  JANGBU__LISTEN__CLIENT: 0.0.0.0:7400
  JANGBU__LISTEN__PEER: 0.0.0.0:7401
  JANGBU__LISTEN__METRICS: 0.0.0.0:7402
  JANGBU__LISTEN__API: 0.0.0.0:7403
  JANGBU__TLS__MODE: "off"
  JANGBU__TLS__ALLOW_INSECURE_REMOTE: "true"

services:
  node1:
    <<: *node
    pull_policy: missing
    build:
      context: .
      dockerfile: ops/deploy/container/Containerfile
    command:
      - --config=/dev/null
      - --set=node_id=1
      - --set=data_center=seoul
      - --set=advertise.client=node1:7400
      - --set=advertise.peer=node1:7401
    environment: *settings
    volumes: ["node1:/var/lib/jangbu"]
    # gRPC and HTTP.
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7403:7403"]

  node2:
    <<: *node
    command:
      - --config=/dev/null
      - --set=node_id=2
      - --set=data_center=daejeon
      - --set=advertise.client=node2:7400
      - --set=advertise.peer=node2:7401
    environment: *settings
    volumes: ["node2:/var/lib/jangbu"]
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7413:7403"]

  node3:
    <<: *node
    command:
      - --config=/dev/null
      - --set=node_id=3
      - --set=data_center=busan
      - --set=advertise.client=node3:7400
      - --set=advertise.peer=node3:7401
    environment: *settings
    volumes: ["node3:/var/lib/jangbu"]
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7423:7403"]

  # Bootstraps the cluster, and ends when it is healthy. Nodes that are in a cluster refuse `init`, so this service can
  # run at every start.
  bootstrap:
    <<: *jangbu
    depends_on: [node1, node2, node3]
    environment: *endpoints
    entrypoint:
      - bash
      - -c
      - |
        while [ $$SECONDS -lt 120 ]; do
            jangbu cluster init node1:7401,node2:7401,node3:7401 --endpoints node1:7400 \
                --new-cluster-id c0ffee00000000000000000000000000 >/tmp/init.log 2>&1
            jangbu cluster health >/dev/null 2>&1 && break
            sleep 1
        done
        jangbu cluster health || { cat /tmp/init.log; exit 1; }

  console:
    <<: *jangbu
    depends_on:
      bootstrap: { condition: service_completed_successfully }
    environment: *endpoints
    entrypoint: [jangbu, console, --bind=0.0.0.0]
    healthcheck:
      test:
        - CMD
        - bash
        - -c
        - exec 3<>/dev/tcp/127.0.0.1/7480 && printf 'GET / HTTP/1.0\r\nHost:localhost\r\n\r\n' >&3 && grep -qa ' 200 OK' <&3
      interval: 2s
      retries: 15
    ports: ["127.0.0.1:7480:7480"]

volumes:
  node1:
  node2:
  node3:
