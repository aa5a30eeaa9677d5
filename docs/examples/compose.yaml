# docker compose --file docs/examples/compose.yaml up --build
# Three hosts; compose-one-host.yaml has one. The first start prints the admin token.
name: threefold

x-host: &host
  image: threefold
  pull_policy: never # `secrets` builds the image; in a public registry the name belongs to somebody else
  depends_on: { secrets: { condition: service_completed_successfully } }
  restart: unless-stopped
  init: true # reaps the processes of health checks
  read_only: true
  tmpfs: [/tmp] # Java writes there
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s

# The ports are published on loopback only. Before other machines use them, add HTTPS.
services:
  secrets: # makes the keys and the admin token that the hosts share, unless they exist
    image: threefold
    pull_policy: build
    build: { context: ../.., dockerfile: docs/examples/Dockerfile, args: { JAVA: "yes" } }
    entrypoint: ["sh", "-c"]
    command:
      ["test -e /tokens/secrets/cluster.secret || { printf FACADE_TOKEN=; threefold keys init /tokens/secrets; }"]
    volumes: ["secrets:/tokens"]
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
  host1:
    <<: *host
    command:
      ["scripts.cli", "serve", "--secrets", "/tokens/secrets",
       "--host", "172.30.0.11", "--peers", "172.30.0.11,172.30.0.12,172.30.0.13"]
    volumes: ["./config.toml:/etc/threefold/config.toml:ro", "data1:/data", "secrets:/tokens:ro"]
    ports: ["127.0.0.1:5000:5000"]
    networks: { threefold: { ipv4_address: 172.30.0.11 } }
  host2:
    <<: *host
    command:
      ["scripts.cli", "serve", "--secrets", "/tokens/secrets",
       "--host", "172.30.0.12", "--peers", "172.30.0.11,172.30.0.12,172.30.0.13"]
    volumes: ["./config.toml:/etc/threefold/config.toml:ro", "data2:/data", "secrets:/tokens:ro"]
    ports: ["127.0.0.1:5001:5000"]
    networks: { threefold: { ipv4_address: 172.30.0.12 } }
  host3:
    <<: *host
    command:
      ["scripts.cli", "serve", "--secrets", "/tokens/secrets",
       "--host", "172.30.0.13", "--peers", "172.30.0.11,172.30.0.12,172.30.0.13"]
    volumes: ["./config.toml:/etc/threefold/config.toml:ro", "data3:/data", "secrets:/tokens:ro"]
    ports: ["127.0.0.1:5002:5000"]
    networks: { threefold: { ipv4_address: 172.30.0.13 } }

networks:
  threefold: { ipam: { config: [{ subnet: 172.30.0.0/24 }] } }

volumes: { data1: {}, data2: {}, data3: {}, secrets: {} }
