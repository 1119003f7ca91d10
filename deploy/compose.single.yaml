# S3 on port 9000, from one container (docs/run/single.md).
#
#   export BUILDAH_FORMAT=docker      # for Podman, whose own image format has no health check
#   docker build -f deploy/Containerfile -t gfs .
#   GFS_S3_SECRET=choose-a-secret docker compose -f deploy/compose.single.yaml up --wait

services:
  s3:
    image: gfs
    # With `unless-stopped`, podman-restart.service would not start the container after a reboot.
    restart: always
    environment:
      GFS_S3_KEY: admin
      # Without a value, gfs makes a secret, and prints it once in the log.
      GFS_S3_SECRET: ${GFS_S3_SECRET:-}
      GFS_S3_BUCKETS: photos,backups
      GFS_PRIVATE_BUCKETS: "on"
    ports: ["9000:9000"]
    volumes: ["s3:/data"]

volumes:
  s3:
