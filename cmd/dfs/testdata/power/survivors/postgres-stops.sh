restart=off
. "$SCRIPTS/survivors/postgres-load"
