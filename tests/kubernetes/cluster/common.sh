# What `start` and `node` share.
debian=$K8S_DIR/debian
# The control plane and DNS. Node N is 198.18.0.1N, and its pods are in 198.19.N.0/24. These networks are reserved for tests.
HUB=198.18.0.1
# The Go programs trade memory for processor time.
export GOGC=300

# Linux shares the processors among sessions, and each container has one. In one session, all these servers would starve.
start() { { setsid --wait "${@:2}" || echo "$1" >>"$RUN/failed"; } >"$RUN/log/$1" 2>&1 & }

# Gives up early if a server has ended.
retry() {
    for _ in $(seq 200); do
        "$@" >/dev/null 2>&1 && return
        [[ ! -e $RUN/failed ]] || { tail -n 3 "$RUN/log/$(head -1 "$RUN/failed")" >&2 && return 1; }
        sleep 2
    done
    "$@"
}
