# A secured cluster of three masters and four chunkservers, each in a container with a volume of its own.
#
#   podman build --format docker -f deploy/Containerfile -t gfs .
#   podman compose -f deploy/compose.yaml run --rm create     # once: makes the cluster
#   podman compose -f deploy/compose.yaml up -d
#   podman compose -f deploy/compose.yaml run --rm login      # once: logs the client in, and invites the chunkservers
#   podman compose -f deploy/compose.yaml run --rm client set / private=on      # once: closes new buckets to other users
#   podman compose -f deploy/compose.yaml run --rm client cluster status
#
# After a reboot the containers start again if `podman-restart.service` is enabled.
#
# Clients have to reach the servers by the names below, so run them on this network, like `client`.

x-server: &server
  image: gfs
  # With `unless-stopped`, podman-restart.service would not start the container after a reboot.
  restart: always
  # A leader hands over its leadership before it stops, and a chunkserver finishes its writes.
  stop_grace_period: 60s

services:
  create:
    image: gfs
    profiles: [create]
    command: master create --closed --data /data --listen 0.0.0.0:7000 --advertise master-1:7000
    environment: { GFS_MASTERS: "master-1:7000,master-2:7000,master-3:7000" }
    volumes: ["master-1:/data"]
  master-1:
    <<: *server
    command: master --data /data --listen 0.0.0.0:7000 --advertise master-1:7000 --join master-2:7000,master-3:7000 --invited /invitations/invitation.master --invite-file /invitations/invitation
    volumes: ["master-1:/data", "invited-masters:/invitations"]
  master-2:
    <<: *server
    command: master --data /data --listen 0.0.0.0:7000 --advertise master-2:7000 --join master-1:7000,master-3:7000 --invited /invitations/invitation.master
    volumes: ["master-2:/data", "invited-masters:/invitations:ro"]
  master-3:
    <<: *server
    command: master --data /data --listen 0.0.0.0:7000 --advertise master-3:7000 --join master-1:7000,master-2:7000 --invited /invitations/invitation.master
    volumes: ["master-3:/data", "invited-masters:/invitations:ro"]
  chunkserver-1:
    <<: *server
    command: chunkserver --data /data --listen 0.0.0.0:7100 --advertise chunkserver-1:7100 --masters master-1:7000,master-2:7000,master-3:7000 --invited /invitations/invitation
    volumes: ["chunkserver-1:/data", "invited-chunkservers:/invitations:ro"]
  chunkserver-2:
    <<: *server
    command: chunkserver --data /data --listen 0.0.0.0:7100 --advertise chunkserver-2:7100 --masters master-1:7000,master-2:7000,master-3:7000 --invited /invitations/invitation
    volumes: ["chunkserver-2:/data", "invited-chunkservers:/invitations:ro"]
  chunkserver-3:
    <<: *server
    command: chunkserver --data /data --listen 0.0.0.0:7100 --advertise chunkserver-3:7100 --masters master-1:7000,master-2:7000,master-3:7000 --invited /invitations/invitation
    volumes: ["chunkserver-3:/data", "invited-chunkservers:/invitations:ro"]
  chunkserver-4:
    <<: *server
    command: chunkserver --data /data --listen 0.0.0.0:7100 --advertise chunkserver-4:7100 --masters master-1:7000,master-2:7000,master-3:7000 --invited /invitations/invitation
    volumes: ["chunkserver-4:/data", "invited-chunkservers:/invitations:ro"]
  login:
    image: gfs
    profiles: [login]
    entrypoint: [sh, -ec, "gfs login --data /data --name compose; gfs invite chunkserver > /invitations/new; mv /invitations/new /invitations/invitation"]
    environment: { HOME: /login }
    volumes: ["master-1:/data:ro", "login:/login", "invited-chunkservers:/invitations"]
  client:
    image: gfs
    profiles: [client]
    environment: { HOME: /login, GFS_MASTERS: "master-1:7000,master-2:7000,master-3:7000" }
    volumes: ["login:/login"]

volumes:
  login:
  # Two volumes, because an invitation for masters gives away all keys.
  invited-masters:
  invited-chunkservers:
  master-1:
  master-2:
  master-3:
  chunkserver-1:
  chunkserver-2:
  chunkserver-3:
  chunkserver-4:
