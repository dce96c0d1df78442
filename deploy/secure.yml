# Three brokers that need TLS and a login. Their certificates are made at the first start.
#
#   cargo xtask image
#   docker-compose -f deploy/secure.yml up -d
#   docker-compose -f deploy/secure.yml run --rm admin topic list                    any command, as the super user
#   docker-compose -f deploy/secure.yml exec -T tidelog-1 cat /certs/ca.crt > ca.crt   for your programs
#
# The addresses are those of docker-compose.yml. To serve other hosts, set TIDELOG_HOST to this host's name, and
# TIDELOG_PUBLISH to 0.0.0.0.
version: "3.8"

x-confined: &confined
  image: ${TIDELOG_IMAGE:-tidelog:local}
  read_only: true
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]

x-broker: &broker
  <<: *confined
  command: ["server"]
  depends_on:
    certs: {condition: service_completed_successfully}
  restart: unless-stopped
  # Longer than it takes to hand leadership over.
  stop_grace_period: 25s
  tmpfs: ["/tmp"]
  pids_limit: 512
  mem_limit: 1g
  logging:
    driver: json-file
    options: {max-size: 20m, max-file: "5"}
  healthcheck:
    test: ["CMD", "tidelog", "cluster", "health", "--local"]
    interval: 2s
    timeout: 2s
    retries: 15
    start_period: 10s

x-settings: &settings
  TIDELOG__BROKER__DATA_DIR: /var/lib/tidelog
  TIDELOG__BROKER__MEMORY_BUDGET: 256MiB
  TIDELOG__CLUSTER__VOTERS: "1=tidelog-1:7172,2=tidelog-2:7172,3=tidelog-3:7172"
  TIDELOG__LISTENERS__PEER__BIND: 0.0.0.0:7172
  TIDELOG__LISTENERS__HTTP__BIND: 0.0.0.0:7173
  TIDELOG__SECURITY__CERTS: /certs
  # Docker restarts a broker after any exit, which does not help with a damaged directory.
  TIDELOG_STAY_WHEN_UNUSABLE: "true"

services:
  # Runs at every `up`, and renews the certificates that have less than 30 days left. It alone sees the CA's key.
  certs:
    <<: *confined
    network_mode: none
    # It hands each folder to the user that the other services run as.
    user: "0:0"
    cap_add: ["CHOWN", "DAC_OVERRIDE"]
    entrypoint: ["sh", "-c", 'tidelog cert /certs "$$@" && chown -R 10001:10001 /certs/*/', "certs"]
    command:
      - --if-needed
      - --broker=1=tidelog-1,${TIDELOG_HOST:-localhost}
      - --broker=2=tidelog-2,${TIDELOG_HOST:-localhost}
      - --broker=3=tidelog-3,${TIDELOG_HOST:-localhost}
      - --user=admin
    volumes:
      - ca:/certs
      - certs-1:/certs/broker-1
      - certs-2:/certs/broker-2
      - certs-3:/certs/broker-3
      - certs-admin:/certs/admin

  admin:
    <<: *confined
    profiles: ["admin"]
    command: ["cluster", "status"]
    environment:
      TIDELOG_BOOTSTRAP: tidelog-1:7171,tidelog-2:7171,tidelog-3:7171
      TIDELOG_CERTS: /certs
    # The output may be a password or a token.
    logging: {driver: none}
    volumes: ["certs-admin:/certs:ro"]

  tidelog-1:
    <<: *broker
    hostname: tidelog-1
    environment:
      <<: *settings
      TIDELOG__BROKER__ID: "1"
      TIDELOG__LISTENERS__CLIENT: "inside=0.0.0.0:7171@tidelog-1:7171,host=0.0.0.0:17171@${TIDELOG_HOST:-localhost}:17171"
      TIDELOG__LISTENERS__KAFKA: "kafka=0.0.0.0:9092@tidelog-1:9092,kafka-host=0.0.0.0:19092@${TIDELOG_HOST:-localhost}:19092"
    ports:
      - "${TIDELOG_PUBLISH:-127.0.0.1}:17171:17171"
      - "${TIDELOG_PUBLISH:-127.0.0.1}:19092:19092"
      - "${TIDELOG_PUBLISH:-127.0.0.1}:17173:7173"
    volumes: ["tidelog-1:/var/lib/tidelog", "certs-1:/certs:ro"]

  tidelog-2:
    <<: *broker
    hostname: tidelog-2
    environment:
      <<: *settings
      TIDELOG__BROKER__ID: "2"
      TIDELOG__LISTENERS__CLIENT: "inside=0.0.0.0:7171@tidelog-2:7171,host=0.0.0.0:17271@${TIDELOG_HOST:-localhost}:17271"
      TIDELOG__LISTENERS__KAFKA: "kafka=0.0.0.0:9092@tidelog-2:9092,kafka-host=0.0.0.0:19192@${TIDELOG_HOST:-localhost}:19192"
    ports:
      - "${TIDELOG_PUBLISH:-127.0.0.1}:17271:17271"
      - "${TIDELOG_PUBLISH:-127.0.0.1}:19192:19192"
      - "${TIDELOG_PUBLISH:-127.0.0.1}:17273:7173"
    volumes: ["tidelog-2:/var/lib/tidelog", "certs-2:/certs:ro"]

  tidelog-3:
    <<: *broker
    hostname: tidelog-3
    environment:
      <<: *settings
      TIDELOG__BROKER__ID: "3"
      TIDELOG__LISTENERS__CLIENT: "inside=0.0.0.0:7171@tidelog-3:7171,host=0.0.0.0:17371@${TIDELOG_HOST:-localhost}:17371"
      TIDELOG__LISTENERS__KAFKA: "kafka=0.0.0.0:9092@tidelog-3:9092,kafka-host=0.0.0.0:19292@${TIDELOG_HOST:-localhost}:19292"
    ports:
      - "${TIDELOG_PUBLISH:-127.0.0.1}:17371:17371"
      - "${TIDELOG_PUBLISH:-127.0.0.1}:19292:19292"
      - "${TIDELOG_PUBLISH:-127.0.0.1}:17373:7173"
    volumes: ["tidelog-3:/var/lib/tidelog", "certs-3:/certs:ro"]

volumes:
  ca:
  certs-1:
  certs-2:
  certs-3:
  certs-admin:
  tidelog-1:
  tidelog-2:
  tidelog-3:
