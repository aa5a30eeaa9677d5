#!/bin/sh
# Reads all messages, prints the reply, and appends it to scripts/logs/get_replies.log.
. "$(dirname "$(readlink -f -- "$0")")/env.sh"
find_facade
reply=$(mktemp)
trap 'rm -f "$reply"' EXIT
status=0
request --max-time 60 --output "$reply" || status=$?
cat "$reply"
echo
append_reply get_replies.log <"$reply"
exit $status
