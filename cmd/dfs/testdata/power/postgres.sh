# PostgreSQL must start by itself, and have every committed transaction. Each step is a session that creates a table, so one
# process closes a file that another syncs later.
versions=(/usr/lib/postgresql/*/bin)
export PATH=${versions[-1]}:$PATH PGHOST=$LOCAL PGUSER=test PGDATABASE=postgres
rows=500 row_bytes=32

as_owner() { setpriv --reuid=65534 --regid=65534 --clear-groups "$@"; }
sql() { psql -XAtq -v ON_ERROR_STOP=1 -c "$1"; }
start() { as_owner pg_ctl -s -D data -t 600 start; }
stop() { as_owner pg_ctl -s -D data -t 600 stop; }

prepare() {
  if [ ! -d "$LOCAL/data" ]; then
    chown 65534 "$LOCAL"
    as_owner initdb -D "$LOCAL/data" -A trust -U test --no-locale --no-sync --data-checksums --wal-segsize=1 >/dev/null
    printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '$LOCAL'" 'shared_buffers = 1MB' 'max_wal_size = 8MB' \
      'dynamic_shared_memory_type = sysv' 'restart_after_crash = off' >>"$LOCAL/data/postgresql.conf"
    # The templates are two thirds of the files.
    as_owner postgres --single -F -D "$LOCAL/data" postgres >/dev/null <<END
UPDATE pg_database SET datistemplate = false
DROP DATABASE template0
DROP DATABASE template1
CREATE TABLE steps (n int PRIMARY KEY)
END
  fi
  cp -a "$LOCAL/data" .
}

step() {
  sql "CREATE TABLE t$1 AS SELECT i, md5((i + $1)::text) FROM generate_series(1, $rows) i;
    DROP TABLE IF EXISTS t$(($1 > 4 ? $1 - 4 : 0)); INSERT INTO steps VALUES ($1)"
  [ $(($1 % 5)) != 0 ] || sql CHECKPOINT
}

recover() {
  rm -f "$LOCAL"/.s.PGSQL.* # The socket is usually in /run.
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
