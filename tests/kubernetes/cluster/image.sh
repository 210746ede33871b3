#!/usr/bin/env bash
# Writes an image as an archive that `ctr`, `kind` and `docker` can load: image.sh pause|jangbu ARCHIVE
#
# The image is localhost/pause:test, or $REPOSITORY:test. Jangbu's image also has the tag `next`, to which a test can
# upgrade.
set -euo pipefail
name=$1
archive=$(realpath "$2")
# shellcheck source=tests/prepare.sh
. "$(dirname "$(realpath "$0")")/../../prepare.sh"
# shellcheck source=tests/image.sh
. "$root/tests/image.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
umask 022

# The process that holds a pod's namespaces.
write_pause() {
    local container
    cc -Os -static -x c -o pause - <<END
#include <signal.h>
#include <unistd.h>
static void end(int number) { _exit(0); }
int main(void) {
    signal(SIGTERM, end);
    signal(SIGCHLD, SIG_IGN);
    for (;;) pause();
}
END
    use_buildah "$work/images"
    container=$("${buildah[@]}" from scratch)
    "${buildah[@]}" add --quiet "$container" pause /pause
    "${buildah[@]}" config --user 65532:65532 --entrypoint '["/pause"]' "$container"
    "${buildah[@]}" commit --quiet "$container" "docker-archive:$archive:localhost/pause:test" >/dev/null
}

write_jangbu() {
    build_test_image "$work"
    "${buildah[@]}" push --quiet localhost/jangbu "docker-archive:$archive"
    # Buildah can't write two tags. Of two files with one name in an archive, the later one counts.
    tar --extract --file "$archive" manifest.json
    sed -i -E "s|\"RepoTags\":\[[^]]*\]|\"RepoTags\":[\"$REPOSITORY:test\",\"$REPOSITORY:next\"]|" manifest.json
    grep -qF "$REPOSITORY:next" manifest.json
    tar --append --file "$archive" manifest.json
}

rm -f "$archive" # Buildah doesn't overwrite an archive
"write_$name"
