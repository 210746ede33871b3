# The tools of the slower test suites that conda-forge has. Neither ops/demo.sh nor the default suite needs any of them.
#
# `use_tools` of tests/prepare.sh installs each package by itself, when a suite first needs it. It expects lines of the
# form `- NAME=VERSION`.
name: jangbu
channels:
  - conda-forge
dependencies:
  # Lint and documentation.
  - actionlint=1.7.12
  - cargo-deny=0.19.0
  - mdbook=0.5.2
  - shellcheck=0.11.0
  - vale=3.13.1

  # The libraries, and the independent check of the transparency log.
  - go-nocgo=1.26.3 # the package "go" would also bring a C compiler
  - nodejs=26.10.0 # for the release check, and for machines with an older Node.js

  # The publisher and migrations.
  - postgresql=18.6

  # Deployment.
  - coredns=1.8.4
  - docker-compose=5.5.1
  - etcd=3.4.16
  - kubernetes-client=1.34.3
  - kubernetes-helm=4.2.0 # the job `publish` of .github/workflows/release.yml names the same version
  - kubernetes-node=1.34.3
  - kubernetes-server=1.34.3
  - rclone=1.73.3 # an S3 server, for the backups
