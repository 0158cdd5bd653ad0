# Three nodes and a Prometheus that scrapes them, on one machine:
#
#   docker compose up -d --build
#   curl -d '{"ttl":"60s"}' http://127.0.0.1:8081/v1/namespaces/jobs/locks/report/acquire
#
# REST of n1, n2, n3 is on 127.0.0.1:8081 to 8083, Prometheus with its alerts on 127.0.0.1:9090.
# With "--profile grafana" before "up", Grafana shows a dashboard on 127.0.0.1:3000.

x-node: &node
  image: lockd:latest
  pull_policy: never # n1 builds it; with several builders of one tag, Compose can fail
  restart: unless-stopped
  stop_grace_period: 15s
  environment: &env
    LOCKD_LISTEN: 0.0.0.0:8080
    LOCKD_PEER_LISTEN: 0.0.0.0:7080
    LOCKD_CLUSTER: n1=n1:7080,n2=n2:7080,n3=n3:7080
    LOCKD_REJOIN_IF_EMPTY: "true" # a node with an empty volume takes its name back
    LOCKD_INSECURE: "true" # only these containers, and programs on this machine, can connect

services:
  n1:
    <<: *node
    build: .
    hostname: n1
    environment: {<<: *env, LOCKD_NAME: n1, LOCKD_ADVERTISE_LISTEN: "n1:8080"}
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    hostname: n2
    environment: {<<: *env, LOCKD_NAME: n2, LOCKD_ADVERTISE_LISTEN: "n2:8080"}
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    hostname: n3
    environment: {<<: *env, LOCKD_NAME: n3, LOCKD_ADVERTISE_LISTEN: "n3:8080"}
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["n3:/data"]
  prometheus:
    image: prom/prometheus:v3.17.1
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --web.external-url=http://127.0.0.1:9090
      - --web.user-assets=/docs # the runbook, to which alerts link
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/lockd.rules.yml:/etc/prometheus/lockd.rules.yml:ro
      - ./docs:/docs:ro
      - prometheus:/prometheus
  grafana:
    image: grafana/grafana:13.4.1
    profiles: [grafana]
    environment: # everybody on this machine may look, and there is no user who could log in
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/lockd.json
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/grafana/datasource.yml:/etc/grafana/provisioning/datasources/lockd.yml:ro
      - ./deploy/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/lockd.yml:ro
      - ./deploy/grafana/lockd.json:/var/lib/grafana/dashboards/lockd.json:ro

volumes:
  n1:
  n2:
  n3:
  prometheus:
