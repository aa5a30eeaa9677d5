# Sourced by the other scripts: changes to the project's root and finds the Python of its virtual environment.
# Neither a symbolic link to the script nor variables of Python change what it does.
set -eu
called_from=$PWD
unset CDPATH PYTHONSAFEPATH PYTHONPATH PYTHONHOME PYTHONSTARTUP PYTHONINSPECT PYTHONOPTIMIZE PYTHONWARNINGS
case $(basename -- "$0"):${1:-} in
    launch.sh:*) ;;  # its command explains more
    *:-h | *:--help) sed -n '2s/^# //p' -- "$0"; exit ;;
esac
cd -- "$(dirname "$(readlink -f -- "$0")")/.."
python=.venv/bin/python
if [ ! -x "$python" ]; then
    echo "$(basename "$0"): there is no $PWD/.venv; run \`make install\` first" >&2
    exit 1
fi
# Makes a path absolute; a relative one is relative to the caller's folder.
absolute() {
    case $1 in
        /*) echo "$1" ;;
        "~"/*) echo "$HOME/${1#??}" ;;
        *) echo "$called_from/$1" ;;
    esac
}

replies=$(absolute "${REPLIES_DIR:-$PWD/scripts/logs}")
if [ -n "${THREEFOLD_CONFIG:-}" ]; then
    THREEFOLD_CONFIG=$(absolute "$THREEFOLD_CONFIG")
    export THREEFOLD_CONFIG
fi
ca_file=${FACADE_CA_FILE:+$(absolute "$FACADE_CA_FILE")}
pins=

# Appends a line with the time, and standard input, to a file in $REPLIES_DIR (default: scripts/logs).
append_reply() {
    mkdir -p "$replies"
    { echo "Logging time: $(date '+%d-%m-%Y %H:%M:%S')"; cat; echo; } >>"$replies/$1"
}

# Prints the URL of the facade: the first one in FACADE_URL, or else that of the configuration that launch.sh uses.
facade_url() {
    found=${FACADE_URL:-$("$python" -m scripts.launcher.url)}
    found=${found%%[ ,]*}
    found=${found%/}
    echo "${found%/facade}/facade"
}

# Sets $url. For HTTPS at the facade of the configuration, sets $pins to the hashes of its public keys.
find_facade() {
    url=$(facade_url)
    case ${FACADE_URL:+given}$url in
        https:*)
            for certificate in $("$python" -m scripts.launcher.url --certificates); do
                pins="${pins:+$pins;}sha256//$(echo "$certificate" | openssl base64 -d -A |
                    openssl x509 -inform der -pubkey -noout | openssl pkey -pubin -outform der |
                    openssl dgst -sha256 -binary | openssl base64)"
            done
            ;;
    esac
}

# Sends a request to $url; the arguments are those of curl. Pins replace the checks of a certificate's name and issuer.
request() {
    curl --disable --noproxy '*' --silent --show-error --fail-with-body \
        ${FACADE_TOKEN:+--header "Authorization: Bearer $FACADE_TOKEN"} \
        ${ca_file:+--cacert "$ca_file"} ${pins:+--insecure --pinnedpubkey "$pins"} "$@" "$url"
}
