# What `run` and `ceph` do before they enter their network namespace. They set `root` first.

skip=$root/tests/prerequisites/skip
# Tests change their directory.
[[ -z ${GFS_SKIPS-} ]] || GFS_SKIPS=$(realpath -m "$GFS_SKIPS")
if [[ $(id -u) == 0 ]]; then alone=(unshare -n); else alone=(unshare -rn); fi

# require_namespace TEST: ends the script as skipped unless `alone` works.
require_namespace() {
    "${alone[@]}" ip link set lo up 2>/dev/null || exec "$skip" "$1" "needs network namespaces and iproute2"
}

# locked DIRECTORY COMMAND..: lets one process at a time install into a directory.
locked() { mkdir -p "$(dirname "$1")" && (flock 9 && "${@:2}" >&2) 9>"$1.lock"; }

# Installs the Python packages that a test needs.
install_packages() {
    local packages=$1 source=$2 environment=$3
    [[ $(cat "$environment/packages" 2>/dev/null) == "$packages" ]] && return
    rm -rf "$environment"
    python3 -m venv "$environment" && "$environment/bin/pip" install --quiet $packages || return
    if [[ $source ]]; then
        "$environment/bin/pip" download --quiet --no-deps --no-binary "${source%%=*}" --dest "$environment" "$source" &&
            mkdir "$environment/source" &&
            tar -xzf "$environment/${source/==/-}.tar.gz" -C "$environment/source" --strip-components 1 || return
    fi
    echo "$packages" >"$environment/packages"
}
