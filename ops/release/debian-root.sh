# Makes a minimal Debian, and builds the Containerfile's runtime stage on it, so that no test needs a registry. Sourced,
# not run, after tests/prepare.sh. The functions need root.
# shellcheck shell=bash disable=SC2154 # tests/prepare.sh sets `cache`

roots=$cache/roots

# Creates $roots/base unless it exists: a minimal Debian of this machine's release, from this machine's mirror.
create_base_root() {
    local suite mirror
    [ ! -d "$roots/base" ] || return 0
    need debootstrap
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    # shellcheck disable=SC2016 # apt's variable
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $suite" | sed -n 1p)
    [ -n "$mirror" ] || fail "apt has no mirror of $suite" "run this on Debian"
    say "creating a root of $suite"
    rm -rf --one-file-system "$roots/base.new"
    mkdir -p "$roots"
    debootstrap --variant=minbase "$suite" "$roots/base.new" "$mirror"
    rm "$roots"/base.new/var/cache/apt/archives/*.deb
    mv "$roots/base.new" "$roots/base"
}

# Sets the array `buildah` to a command that keeps its images in the given directory, and leaves no mount behind.
use_buildah() { # DIRECTORY
    local driver=overlay
    need buildah
    mkdir -p "$1"
    # An overlay can't be stacked on another, such as a container's root. The driver vfs copies each layer instead.
    [ "$(stat --file-system --format=%T "$1")" != overlayfs ] || driver=vfs
    buildah=(unshare --mount env BUILDAH_ISOLATION=chroot
        buildah --root "$1/storage" --runroot "$1/run" --storage-driver "$driver")
}

has_image() { "${buildah[@]}" inspect --type image "$1" >/dev/null 2>&1; }

# Commits an image that consists of another image, or `scratch`, and the contents of a directory.
extend_image() { # IMAGE DIRECTORY NEW_IMAGE
    local container
    container=$("${buildah[@]}" from --quiet "$1")
    "${buildah[@]}" add --quiet "$container" "$2" /
    "${buildah[@]}" commit --quiet --rm "$container" "$3" >/dev/null
}

# Creates the image localhost/debian unless it exists.
create_base_image() {
    ! has_image localhost/debian || return 0
    create_base_root
    extend_image scratch "$roots/base" localhost/debian
}

# Builds the runtime stage, with the programs of a directory that has the layout of a release archive.
build_runtime_image() { # CONTAINERFILE PROGRAMS BASE_IMAGE NEW_IMAGE
    "${buildah[@]}" build --quiet --layers --pull-never --file "$1" --build-context "programs=$2" \
        --build-arg "BASE_IMAGE=$3" --tag "$4" "$2" >/dev/null
}
