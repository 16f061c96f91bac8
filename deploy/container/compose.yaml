# A ring on one machine. In this folder:
#   docker compose up -d                      three nodes
#   docker compose --profile nodes-5 up -d    five; there are nodes-4 to nodes-7
#   docker compose logs init                  the URLs
#   docker compose cp init:/var/lib/chordite-ring/password .
x-bundles: &bundles "bundles:/var/lib/chordite-ring:ro"
x-node: &node
  image: chordite
  depends_on:
    init: {condition: service_completed_successfully}
  restart: on-failure
  stop_grace_period: 60s
  read_only: true
  # An empty folder hides the authority's key, which only `init` needs.
  tmpfs: ["/var/lib/chordite-ring/ca:ro"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges", "seccomp=seccomp.json"]

services:
  init:
    image: chordite
    build: {context: ../.., dockerfile: deploy/container/Dockerfile}
    # A ring is founded when all bootstrappers run, so these are the nodes without a profile.
    command: >-
      init node1 node2 node3 node4 node5 node6 node7
      --set bootstrapper=node1:7501,node2:7501,node3:7501
      --san localhost --san 127.0.0.1 --no-commands --dir /var/lib/chordite-ring
    volumes: ["bundles:/var/lib/chordite-ring"]
    healthcheck: {disable: true}
  node1:
    <<: *node
    command: serve -c /var/lib/chordite-ring/node1/node.ini
    volumes: [*bundles, "data1:/var/lib/chordite"]
    ports: ["127.0.0.1:7301:7301", "127.0.0.1:7801:7801"]
  node2:
    <<: *node
    command: serve -c /var/lib/chordite-ring/node2/node.ini
    volumes: [*bundles, "data2:/var/lib/chordite"]
  node3:
    <<: *node
    command: serve -c /var/lib/chordite-ring/node3/node.ini
    volumes: [*bundles, "data3:/var/lib/chordite"]
  node4:
    <<: *node
    command: serve -c /var/lib/chordite-ring/node4/node.ini
    volumes: [*bundles, "data4:/var/lib/chordite"]
    profiles: [nodes-4, nodes-5, nodes-6, nodes-7]
  node5:
    <<: *node
    command: serve -c /var/lib/chordite-ring/node5/node.ini
    volumes: [*bundles, "data5:/var/lib/chordite"]
    profiles: [nodes-5, nodes-6, nodes-7]
  node6:
    <<: *node
    command: serve -c /var/lib/chordite-ring/node6/node.ini
    volumes: [*bundles, "data6:/var/lib/chordite"]
    profiles: [nodes-6, nodes-7]
  node7:
    <<: *node
    command: serve -c /var/lib/chordite-ring/node7/node.ini
    volumes: [*bundles, "data7:/var/lib/chordite"]
    profiles: [nodes-7]

volumes:
  bundles:
  data1:
  data2:
  data3:
  data4:
  data5:
  data6:
  data7:
