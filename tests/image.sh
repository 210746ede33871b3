# Builds the image that the tests run: the Containerfile's runtime stage, with the binaries that are built. Sourced, not
# run, after tests/prepare.sh.
#
# The base is a minimal Debian from debootstrap, or the image that BASE_IMAGE names. The tests add one thing to it:
# /opt/test/curl, which is outside of the PATH, because the chart and compose.yaml must work without curl.
# shellcheck shell=bash disable=SC2154 # tests/prepare.sh sets `root` and `cache`

# shellcheck source=ops/release/debian-root.sh
. "$root/ops/release/debian-root.sh"

# Builds localhost/jangbu from $BINARIES, and sets `buildah`. The base and the installed packages are cached, so a
# further build takes seconds. Other runs wait from here until this script ends, because they share the image's name.
build_test_image() { # WORK_DIRECTORY
    local programs=$1/programs binary lock base
    use_buildah "$cache/images"
    exec {lock}>"$cache/images/lock"
    flock "$lock"

    base=localhost/with-curl:$(echo "${BASE_IMAGE:-}" | cksum | cut -d ' ' -f 1)
    if ! has_image "$base"; then
        [ -n "${BASE_IMAGE:-}" ] || create_base_image
        copy_curl "$1/curl/opt/test"
        extend_image "${BASE_IMAGE:-localhost/debian}" "$1/curl" "$base"
    fi

    mkdir -p "$programs"/{bin,share/doc/jangbu}
    for binary in jangbu jangbud jangbu-{controller,publish,vouchers}; do
        [ ! -e "$BINARIES/$binary" ] || strip -o "$programs/bin/$binary" "$BINARIES/$binary"
    done
    cp "$root/LICENSE" "$programs/share/doc/jangbu/"
    echo "This image is for tests. Don't distribute it." >"$programs/share/doc/jangbu/THIRD-PARTY-LICENSES.txt"
    build_runtime_image "$root/ops/deploy/container/Containerfile" "$programs" "$base" localhost/jangbu
    "${buildah[@]}" rmi --prune >/dev/null
}

# Copies this machine's curl with its own libraries, so that they can't stand in for a library that the image lacks.
copy_curl() { # DIRECTORY
    local curl loader
    need curl
    curl=$(PATH=/usr/bin:$PATH command -v curl)
    mkdir -p "$1/lib"
    ldd "$curl" | grep -oP '\s\K/\S+' | xargs cp --dereference -t "$1/lib" "$curl"
    loader=$(basename "$1"/lib/ld-linux*)
    cat >"$1/curl" <<END
#!/bin/sh
exec /opt/test/lib/$loader --library-path /opt/test/lib /opt/test/lib/curl "\$@"
END
    chmod +x "$1/curl"
}
