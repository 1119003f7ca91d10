# shellcheck shell=bash
# Makes a base image without a container registry, for the tests of containers and of Kubernetes. Installs nothing on the machine.
# The caller sets $project, and $downloads to the folder that keeps the results.
: "${project:?}" "${downloads:?}"
debian=$downloads/debian

# Only unpacks these packages into $debian: once installed, some would start as services. build_base needs buildah and mmdebstrap.
unpack_packages() {
    local deb
    [[ $(cat "$downloads/packages" 2>/dev/null) != "$*" ]] || return 0
    mkdir -p "$downloads/debs/partial" "$debian"
    apt-get update -qq
    apt-get install -qqy --download-only --reinstall --no-install-recommends -o DPkg::Lock::Timeout=300 \
        -o Dir::Cache::archives="$downloads/debs" "$@"
    for deb in "$downloads"/debs/*.deb; do dpkg --fsys-tarfile "$deb" | tar -x --skip-old-files -C "$debian"; done
    echo "$*" >"$downloads/packages"
}

install_debian() {
    [[ ! -s $downloads/base.tar ]] || return 0
    TMPDIR=$downloads unshare --mount "$debian/usr/bin/mmdebstrap" --quiet --variant=minbase bookworm "$downloads/new.tar"
    mv "$downloads/new.tar" "$downloads/base.tar"
}

last_stage() {
    awk '/^FROM/ {stage = ""} {stage = stage $0 "\n"} END {printf "%s", stage}' "$project/deploy/Containerfile"
}

# The name of the image that the last stage starts from.
base_name() { last_stage | awk '/^FROM/ {print $2}'; }

# Runs in a mount namespace of its own.
build_stage() {
    local stage=$1 work=$downloads/building policy=(--signature-policy "$debian/etc/containers/policy.json" --quiet) container point
    b() { TMPDIR=$work "$debian/usr/bin/buildah" --root "$work/images" --runroot /run/images --storage-driver overlay "$@"; }
    for point in /run /var/lib /var/cache; do mount -t tmpfs tmpfs "$point"; done
    ldconfig -X -i -C /run/ld.so.cache "$debian/usr/lib/$(uname -m)-linux-gnu" # for the unpacked packages
    mount --bind /run/ld.so.cache /etc/ld.so.cache
    mkdir -p "$work/built/out/usr" "$work/context/deploy"
    cp -r "$project/deploy/container" "$work/context/deploy/"
    echo "$stage" >"$work/context/Containerfile"
    container=$(b from "${policy[@]}" scratch)
    b add --quiet "$container" "$downloads/base.tar" /
    b commit "${policy[@]}" "$container" "$(base_name)"
    # apt gets the settings of this machine, such as its proxy.
    b build "${policy[@]}" --pull-never --isolation chroot --network host --ulimit nofile=1024:1024 --ulimit nproc=1024:1024 \
        --volume /etc/apt/apt.conf.d:/etc/apt/apt.conf.d:ro --build-context build="$work/built" --tag localhost/base "$work/context"
    b push "${policy[@]}" --disable-compression localhost/base "dir:$work/base"
}

# build_base STAGE: builds this text, which is all or a part of the last stage, on a minimal Debian and without the programs.
# Sets $base to the folder of the image, and builds each image only once.
build_base() {
    base=$downloads/bases/$({ echo "$1" && cat "$project"/deploy/container/*; } | sha256sum | head -c 16)
    [[ ! -d $base ]] || return 0
    echo "building the base image"
    install_debian
    mkdir -p "$downloads/bases"
    rm -rf --one-file-system "$downloads/building"
    # shellcheck disable=SC2016 # the inner shell expands them
    project=$project downloads=$downloads unshare --mount bash -euo pipefail -c '. "$0" && build_stage "$1"' "${BASH_SOURCE[0]}" "$1" \
        >"$downloads/base.log" 2>&1 || { tail "$downloads/base.log" && exit 1; }
    mv "$downloads/building/base" "$base"
    rm -rf --one-file-system "$downloads/building"
}
