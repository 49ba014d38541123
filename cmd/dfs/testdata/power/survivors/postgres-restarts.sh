restart=on
. "$SCRIPTS/survivors/postgres-load"
