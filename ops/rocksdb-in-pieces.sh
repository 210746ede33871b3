# Compiles RocksDB's 347 C++ sources in a few large pieces, and only once for all of cargo's profiles.
#
# `[env]` in .cargo/config.toml puts this file between cargo and the C++ compiler: `bash c++ ARGUMENT…` sources it
# (BASH_ENV), in the directory of the crate that holds RocksDB.
#
# * The sources share most of their headers, so pieces take a quarter of the CPU time. Compiling the first source of a
#   piece compiles the whole piece, with the same flags. The piece's other sources become empty objects.
# * A compiled piece is kept in target/rocksdb-pieces, where a build with another profile finds it.
# * Any other call goes to the compiler as it is.
#
#   ROCKSDB_PIECES=0 cargo build …     compiles each source by itself, and keeps nothing

# The scripts that cargo starts find this file in BASH_ENV as well.
[ "$0" = c++ ] || return 0
unset BASH_ENV
set -eo pipefail

arguments=("$@")
source='' object='' includes=() flags=()
while [ $# -gt 0 ]; do
    case $1 in
        rocksdb/*.cc) source=$1 ;;
        -o) shift && object=$1 ;;
        -I) shift && includes+=(-I "$1") ;;
        *) flags+=("$1") ;;
    esac
    shift
done
if [ -z "$source" ] || [ ! -f rocksdb_lib_sources.txt ] || [ "${ROCKSDB_PIECES:-}" = 0 ]; then
    exec c++ "${arguments[@]}"
fi

# Runs the compiler on the sources of the piece, with further arguments.
compile_piece() {
    printf '#include "%s"\n' "${piece[@]}" | c++ "${flags[@]}" "${includes[@]}" "$@" -x c++ -
}

# Prints all that decides the piece's object: the compiler, the flags and the preprocessed text. The include
# directories are left out, because their paths name the profile.
describe_piece() {
    c++ --version && echo "${flags[@]}" && compile_piece -E -P
}

copy_or_compile_piece() {
    # OUT_DIR is target/PROFILE/build/PACKAGE/HASH/out.
    local directory=$OUT_DIR/../../../../../rocksdb-pieces hash
    hash=$(describe_piece | sha256sum)
    local kept=$directory/${hash%% *}.o
    if [ ! -f "$kept" ]; then
        mkdir -p "$directory"
        # An interrupted build must not leave half an object under the final name.
        compile_piece -o "$kept.$$"
        mv "$kept.$$" "$kept"
    fi
    cp "$kept" "$object"
}

# A source that is listed may be missing (util/build_version.cc); util/crc32c* have flags of their own on ARM.
sources=()
while read -r name; do
    if [ -f "rocksdb/$name" ] && [[ $name != util/crc32c* ]]; then sources+=("rocksdb/$name"); fi
done <rocksdb_lib_sources.txt

pieces=${ROCKSDB_PIECES:-$((${NUM_JOBS:-1} > 2 ? 4 * NUM_JOBS : 8))}
size=$(((${#sources[@]} + pieces - 1) / pieces))
for ((first = 0; first < ${#sources[@]}; first += size)); do
    piece=("${sources[@]:first:size}")
    if [ "${piece[0]}" = "$source" ]; then
        copy_or_compile_piece
        exit
    fi
    for name in "${piece[@]}"; do
        if [ "$name" = "$source" ]; then exec c++ "${flags[@]}" -o "$object" -x c++ /dev/null; fi
    done
done
exec c++ "${arguments[@]}"
