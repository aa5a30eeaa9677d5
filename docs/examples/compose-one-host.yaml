# docker compose --file docs/examples/compose-one-host.yaml up --build --detach
# One host, and a collector for all containers of this machine. See docs/operate/containers.md.
name: threefold-one-host

x-common: &common
  image: threefold
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  host:
    <<: *common
    pull_policy: build
    build: { context: ../.., dockerfile: docs/examples/Dockerfile }
    # The first start prints the admin token. The collector gets another one, which can only write.
    command: ["serve", "--collector-token", "/tokens/collector"]
    volumes: ["data:/data", "tokens:/tokens"]
    ports: ["127.0.0.1:5000:5000"] # before other machines use it, add HTTPS
    mem_limit: 1g
    stop_grace_period: 60s

  collector:
    <<: *common
    pull_policy: never # `host` builds the image; in a public registry the name belongs to somebody else
    depends_on: { host: { condition: service_healthy } } # takes 30 s before Docker 25
    # The output of these two containers is dropped, because storing their lines may make them log more.
    command: ["collect", "--docker", "--state", "/state", "--drop", "container_image=threefold"]
    environment: { FACADE_URL: "http://host:5000", FACADE_TOKEN_FILE: /tokens/collector }
    uts: host # so that `@host` is this machine
    user: "0:0" # Docker's logs belong to root
    cap_add: [DAC_OVERRIDE] # the token file belongs to the host's user
    # If Docker keeps its data elsewhere, change the left side of the first mount.
    volumes: ["/var/lib/docker/containers:/var/lib/docker/containers:ro", "state:/state", "tokens:/tokens:ro"]
    mem_limit: 256m

volumes: { data: {}, state: {}, tokens: {} }
