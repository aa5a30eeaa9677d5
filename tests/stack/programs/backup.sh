# A job as cron runs it. With the argument "killed", its child gets SIGKILL, as on a machine without memory.
log() { echo "$(date '+%F %T') $*"; }

log INFO backup started
log DEBUG dumping the database
if [ "$1" = killed ]; then
    sh -c 'kill -KILL $$' || exit
fi
log INFO backup finished job=backup
