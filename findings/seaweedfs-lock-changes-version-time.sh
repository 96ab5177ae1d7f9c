#!/usr/bin/env bash
#
# SeaweedFS 4.18: setting the retention of a locked object changes the LastModified of its existing version. MinIO
# 2025-01-20 keeps it.
#
# That time is the only field of a version listing that shows when a version was written. A tool that reads a bucket as
# of an earlier time therefore misses every version whose lock has been extended since, and takes an older version of
# the key if there is one. Backup programs extend the locks of exactly the objects that they still need.
#
# Seen:
#   the only version keeps its ID; its LastModified is later by 5 s
#
# Needs micromamba, to install SeaweedFS and curl from conda-forge, and the ports 5611 to 5614 and 15611 to 15614.
set -euo pipefail

work=$(mktemp -d)
stop_and_remove() {
    [ -z "${weed-}" ] || { kill -KILL "$weed"; wait "$weed"; } 2>"$work/stop.log" || true
    rm -rf "$work" /tmp/seaweedfs-*-{,1}561[1-4].sock # the server names its sockets after its ports
}
trap stop_and_remove EXIT
cd "$work"

# In this home, micromamba leaves no traces that outlive the script.
export HOME=$work MAMBA_ROOT_PREFIX=$work/micromamba
micromamba create -y -p "$work/programs" -c conda-forge seaweedfs=4.18 curl=8.23.0 >install.log
export PATH=$work/programs/bin:$PATH

mkdir data
echo '{"identities": [{"name": "a", "actions": ["Admin"], "credentials": [{"accessKey": "a", "secretKey": "b"}]}]}' \
    >s3.json
weed server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=64 \
    -volume.max=60 -master.port=5612 -volume.port=5613 -filer.port=5614 \
    -s3 -s3.port=5611 -s3.port.iceberg=0 -s3.config=s3.json >weed.log 2>&1 &
weed=$!

# s3 METHOD PATH [OPTION...]
s3() { curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u a:b -X "$1" "http://127.0.0.1:5611/$2" "${@:3}"; }
# values ELEMENT: prints the text of each such XML element.
values() { { grep -o "<$1>[^<]*" || true; } | cut -d '>' -f 2; }
deadline=$((SECONDS + 90))
until s3 GET '' >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { tail -n 5 weed.log; exit 2; }
    sleep 0.5
done

s3 PUT bucket -H 'x-amz-bucket-object-lock-enabled: true'
s3 PUT bucket/key --data-binary content
versions() { s3 GET 'bucket?versions='; }
before=$(versions)

sleep 5
until=$(date -u -d '1 day' +%FT%TZ)
s3 PUT 'bucket/key?retention=' -H 'Content-Type: application/xml' \
    --data-binary "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>$until</RetainUntilDate></Retention>"
after=$(versions)

[ "$(values VersionId <<<"$before")" = "$(values VersionId <<<"$after")" ] || { echo 'CHANGED: a new version'; exit 1; }
modified() { date -d "$(values LastModified <<<"$1")" +%s; }
moved=$(($(modified "$after") - $(modified "$before")))
echo "the only version keeps its ID; its LastModified is later by $moved s"
[ "$moved" -ge 4 ] || { echo 'CHANGED: the version keeps its time'; exit 1; }
