apiVersion: v2
name: gfs
description: A distributed file system with shared volumes and S3, which looks after itself
type: application
version: 0.20.0
appVersion: 0.20.0
kubeVersion: ">=1.30.0-0"
keywords: [storage, csi, s3]
