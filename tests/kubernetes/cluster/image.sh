#!/usr/bin/env bash
# Builds an image in seconds, from this machine's files: image.sh pause|jangbu ARCHIVE
#
# The image is localhost/NAME:test. It also has the tag `next`, to which a test can upgrade.
set -euo pipefail
name=$1
archive=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
umask 022
mkdir root

# Adds the process that holds a pod's namespaces.
add_pause() {
    cc -Os -static -x c -o root/pause - <<END
#include <signal.h>
#include <unistd.h>
static void end(int number) { _exit(0); }
int main(void) {
    signal(SIGTERM, end);
    signal(SIGCHLD, SIG_IGN);
    for (;;) pause();
}
END
    command='"Entrypoint": ["/pause"]'
}

# Adds what ops/deploy/container/Containerfile does, with a few of Debian's tools in place of its base image.
add_jangbu() {
    local binary tools=(/bin/{bash,cat,chmod,cp,date,env,grep,ls,mkdir,mv,rm,sed,sh,sleep,tar,test,touch})
    mkdir -p root/usr/local/bin root/opt/test
    install -d -m 1777 root/tmp
    install -d -m 0700 -o 65532 -g 65532 root/var/lib/jangbu
    for binary in jangbu jangbud jangbu-{controller,publish,vouchers}; do
        [ ! -e "$BINARIES/$binary" ] || strip -o "root/usr/local/bin/$binary" "$BINARIES/$binary"
    done
    cp "$(command -v curl)" root/opt/test
    cp --dereference --parents -t root "${tools[@]}" /etc/ssl/certs/ca-certificates.crt
    ldd root/{bin,usr/local/bin,opt/test}/* | grep -oP '\s\K/\S+' | sort -u | xargs cp --dereference --parents -t root
    command='"Entrypoint": ["/usr/local/bin/jangbud"], "Cmd": ["--config", "/etc/jangbu/node.toml"]'
}

"add_$name"
# Equal files give an equal layer, which a node doesn't unpack again.
tar --create --file layer.tar --sort=name --mtime=@0 --directory root .
cat >config.json <<END
{
  "architecture": "$(dpkg --print-architecture)",
  "os": "linux",
  "config": { "User": "65532:65532", "Env": ["PATH=/usr/local/bin:/bin"], $command },
  "rootfs": { "type": "layers", "diff_ids": ["sha256:$(openssl sha256 -r layer.tar | cut -d ' ' -f 1)"] }
}
END
cat >manifest.json <<END
[{ "Config": "config.json", "RepoTags": ["localhost/$name:test", "localhost/$name:next"], "Layers": ["layer.tar"] }]
END
tar --create --file "$archive" config.json manifest.json layer.tar
