mode=DELETE
. "$SCRIPTS/sqlite"
