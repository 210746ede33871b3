#!/usr/bin/env bash
# Installs the tools of package-lock.json, and compiles src/ to dist/.
#
# Node.js loads dist/cjs, and bundlers load dist/esm. Each does so for both `import` and `require`, so an application
# usually has one copy of the library. For bundlers that load several copies, see src/brand.ts.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

if ! cmp -s package-lock.json node_modules/.installed-lock.json; then
    npm ci --include=dev --loglevel=error --prefer-offline --no-audit --no-fund --ignore-scripts >/dev/null
    cp package-lock.json node_modules/.installed-lock.json
fi

# The nearest package.json decides the format of a file, and what `#platform` means in that file.
write_manifest() { # DIRECTORY TYPE
    cat >"$1/package.json" <<END
{
  "type": "$2",
  "imports": { "#platform": { "browser": "./browser.js", "default": "./node.js" } },
  "sideEffects": false
}
END
}

rm -rf dist
node_modules/.bin/tsc --project tsconfig.cjs.json
write_manifest dist/cjs commonjs
node_modules/.bin/tsc --project tsconfig.json --noCheck
write_manifest dist/esm module
