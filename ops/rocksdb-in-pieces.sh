# Compiles RocksDB's 347 C++ sources in a few large pieces, in a quarter of the CPU time: they share most of their
# headers.
#
# `[env]` in .cargo/config.toml puts it between cargo and the C++ compiler: `bash c++ ARGUMENT…` sources it (BASH_ENV),
# in the directory of the crate that holds RocksDB. Compiling the first source of a piece compiles the whole piece, with
# the very same flags; the piece's other sources become empty objects. Any other call goes to the compiler as it is.
#
#   ROCKSDB_PIECES=0 cargo build …     compiles each source by itself

# The scripts that cargo starts find this file in BASH_ENV as well.
[ "$0" = c++ ] || return 0
unset BASH_ENV

source='' others=()
for argument in "$@"; do
    case $argument in rocksdb/*.cc) source=$argument ;; *) others+=("$argument") ;; esac
done
if [ -z "$source" ] || [ ! -f rocksdb_lib_sources.txt ] || [ "${ROCKSDB_PIECES:-}" = 0 ]; then exec c++ "$@"; fi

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
        exec c++ "${others[@]}" -x c++ - < <(printf '#include "%s"\n' "${piece[@]}")
    fi
    for name in "${piece[@]}"; do
        if [ "$name" = "$source" ]; then exec c++ "${others[@]}" -x c++ /dev/null; fi
    done
done
exec c++ "$@"
