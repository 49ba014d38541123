# PostgreSQL must start by itself, and have every committed transaction. Each step is a session that creates a table, so one
# process closes a file that another syncs later.
. "$SCRIPTS/postgres"
rows=500 row_bytes=32

prepare() { create_database 'max_wal_size = 8MB' 'restart_after_crash = off' <<<'CREATE TABLE steps (n int PRIMARY KEY)'; }

step() {
  sql "CREATE TABLE t$1 AS SELECT i, md5((i + $1)::text) FROM generate_series(1, $rows) i;
    DROP TABLE IF EXISTS t$(($1 > 4 ? $1 - 4 : 0)); INSERT INTO steps VALUES ($1)"
  [ $(($1 % 5)) != 0 ] || sql CHECKPOINT
}

recover() {
  start
  last=$(sql 'SELECT count(*) FROM steps')
  [ "$last" -ge "$DONE" ] || lost $(((DONE - last) * rows * row_bytes)) "the database"
  is_between "$DONE" "$last"
  for ((n = last; n > 0 && n > last - 4; n--)); do
    good=$(sql "SELECT count(*) FROM t$n WHERE md5 = md5((i + $n)::text)")
    [ "$good" = $rows ] || lost $(((rows - good) * row_bytes)) "table t$n"
  done
  [ "$last" = $BEGUN ] || step $BEGUN
  sql CHECKPOINT
  stop
}
