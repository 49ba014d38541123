mode=WAL
. "$SCRIPTS/sqlite"
