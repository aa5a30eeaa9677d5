# docker compose --file docs/examples/compose.yaml up --build
# Three hosts; compose-one-host.yaml has one. Hazelcast needs IP addresses, so the network has fixed ones.
name: threefold

x-host: &host
  image: threefold
  pull_policy: never # host1 builds the image; in a public registry the name belongs to somebody else
  restart: unless-stopped
  init: true # reaps the processes of health checks
  read_only: true
  tmpfs: [/tmp] # Java writes there
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s

# There are no tokens, so the ports are published on loopback only.
services:
  host1:
    <<: *host
    pull_policy: build
    build: { context: ../.., dockerfile: docs/examples/Dockerfile, args: { JAVA: "yes" } }
    command: ["scripts.cli", "serve", "--host", "172.30.0.11", "--peers", "172.30.0.11,172.30.0.12,172.30.0.13"]
    volumes: ["./config.toml:/etc/threefold/config.toml:ro", "data1:/data"]
    ports: ["127.0.0.1:5000:5000"]
    networks: { threefold: { ipv4_address: 172.30.0.11 } }
  host2:
    <<: *host
    command: ["scripts.cli", "serve", "--host", "172.30.0.12", "--peers", "172.30.0.11,172.30.0.12,172.30.0.13"]
    volumes: ["./config.toml:/etc/threefold/config.toml:ro", "data2:/data"]
    ports: ["127.0.0.1:5001:5000"]
    networks: { threefold: { ipv4_address: 172.30.0.12 } }
  host3:
    <<: *host
    command: ["scripts.cli", "serve", "--host", "172.30.0.13", "--peers", "172.30.0.11,172.30.0.12,172.30.0.13"]
    volumes: ["./config.toml:/etc/threefold/config.toml:ro", "data3:/data"]
    ports: ["127.0.0.1:5002:5000"]
    networks: { threefold: { ipv4_address: 172.30.0.13 } }

networks:
  threefold: { ipam: { config: [{ subnet: 172.30.0.0/24 }] } }

volumes: { data1: {}, data2: {}, data3: {} }
