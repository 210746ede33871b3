#!/usr/bin/env bash
# Builds the npm package, installs it into a copy of test/app, and loads it with the tools that applications use.
# Needs no cluster.
set -euo pipefail
library=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=tests/prepare.sh
. "$library/../../tests/prepare.sh"
use_node
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

say "building and installing the package"
(cd "$library" && npm pack --loglevel=error --ignore-scripts=false --pack-destination "$work")
cp -r "$library/test/app/." "$work"
cd "$work"
npm install --include=dev --loglevel=error --prefer-offline --no-audit --no-fund --ignore-scripts ./jangbu-*.tgz
PATH=$work/node_modules/.bin:$library/node_modules/.bin:$PATH

say "the types, with each kind of module"
check_types() { tsc --noEmit --strict --skipDefaultLibCheck --target es2020 --typeRoots none "$@"; }
cp typed.ts typed.mts
check_types --module commonjs typed.ts
check_types --module node16 typed.ts typed.mts
check_types --module nodenext typed.ts typed.mts
check_types --module esnext --moduleResolution bundler typed.ts

say "minified bundles"
bundle() { esbuild loads.mjs --bundle --minify --log-level=warning "$@"; }
bundle --platform=node --format=cjs --outfile=bundle.cjs
bundle --platform=node --format=esm --outfile=bundle.mjs
bundle --platform=browser --outfile=browser.js
node bundle.cjs
node bundle.mjs
node without-node.cjs browser.js

say "import, require and Jest"
node loads.mjs
jest
