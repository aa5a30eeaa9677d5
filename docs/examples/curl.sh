#!/bin/sh
# Sends records with curl alone. The keys make it safe to repeat the batch until the status is 2xx: curl repeats it
# while nothing listens, and after 408, 429 and 5xx, but not after another refusal such as 401. A key is remembered for a
# day, so each run has its own. For an https URL, FACADE_CA_FILE may name a private CA.
url="${FACADE_URL:-http://127.0.0.1:5000}/v1/messages"
run="$(hostname)-$(date +%s)-$$"
post() {
    curl --silent --show-error --fail-with-body --retry 10 --retry-connrefused --retry-max-time 60 \
        ${FACADE_TOKEN:+--header "Authorization: Bearer $FACADE_TOKEN"} ${FACADE_CA_FILE:+--cacert "$FACADE_CA_FILE"} \
        --header 'Content-Type: application/x-ndjson' --data-binary @- "$url" <<EOF
{"msg":"backup begins","key":"$run-1","fields":{"level":"info","job":"backup"}}
{"msg":"backup ends","key":"$run-2","fields":{"level":"info","job":"backup","seconds":12.5}}
EOF
}
post
status=$?
case $status in
    52 | 55 | 56) # the connection broke; a facade may have stopped
        post
        status=$?
        ;;
esac
exit $status
