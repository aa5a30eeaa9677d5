# A program whose times and levels only its description in the configuration explains.
log() { echo "$(date '+%d/%m/%Y %H:%M:%S') | $1 | $2 | $3"; }

log I ann "receipt printed"
log W bob "paper is low"
log E ann "drawer is stuck"
