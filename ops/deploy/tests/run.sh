#!/usr/bin/env bash
# Lints and renders the Helm chart, without a Kubernetes. `-k WORD` selects tests by name.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../tests/prepare.sh

use_tools helm:kubernetes-helm
need_unpacked promtool:prometheus
use_venv chart
helm lint --strict --quiet --kube-version 1.34.0 ../helm --values all-options.yaml
python3 -B -m unittest "$@"
