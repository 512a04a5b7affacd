#!/usr/bin/env bash
# Shifts the callers of a service from version 1 to version 2 while they call it. Each digit that it
# prints is an answer, and tells the version that gave it; a ! is an answer that failed.
#
# kvstore serve & kvstore gateway &
# examples/canary.sh [SECONDS]        # for each step; 5 if you name none
set -euo pipefail
url=http://127.0.0.1:8080/demo/
folder=$(mktemp -d)
trap 'rm -r "$folder"' EXIT

shift_to() { # PERCENT of the requests to version 2
    cat >"$folder/demo.yaml" <<END
path: /demo/*
rewrite: {path: /*}
targets:
- {service: demo, version: 1, weight: $((100 - $1))}
- {service: demo, version: 2, weight: $1}
END
    kvstore gateway apply --wait -f "$folder/demo.yaml" &>"$folder/log" ||
        { cat "$folder/log" && exit 1; }
}

call() {
    while read -r _ version _ < <(curl -sf $url) || version='!'; do
        printf %s "$version"
        sleep 0.02
    done
}

shift_to 0
trap 'rm -r "$folder"; jobs -p | xargs -r kill; wait; kvstore gateway delete demo' EXIT
for version in 1 2; do
    python "$(dirname "$0")/named_service.py" demo 900$version --version $version &
done
curl -sf --retry 20 --retry-delay 1 --retry-all-errors -o "$folder/first" $url ||
    { echo "$url does not answer: does 'kvstore gateway' run?" && exit 1; }
for _ in {1..20}; do # Version 2 may start later than version 1.
    [[ $(kvstore service list demo) == *:9002* ]] && break
    sleep 0.5
done
call &
printf '  0 %%: '
sleep "${1:-5}"
for percent in 5 50 100; do
    printf '\n%3d %%: ' $percent
    shift_to $percent
    sleep "${1:-5}"
done
echo
