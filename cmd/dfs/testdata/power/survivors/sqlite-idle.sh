# Each step is a new process that commits to SQLite's log without a sync. An idle process keeps the index of that log alive, so the
# new ones would skip the recovery. They may fail, but must not find an earlier state. The log is reused after a few steps.
rows=40

sql() { sqlite3 -bail -cmd 'PRAGMA synchronous = NORMAL' db "$@"; }

# 'advance N' prints how many rows have the step before N, and then gives N to all.
advance() { sql "PRAGMA wal_autocheckpoint = 20; SELECT count(*) FROM t WHERE n = $(($1 - 1)); UPDATE t SET n = $1" | tail -1; }

prepare() {
  sql "PRAGMA journal_mode = WAL; CREATE TABLE t (n, filler);
    INSERT INTO t SELECT 0, zeroblob(500) FROM generate_series(1, $rows)" >/dev/null
}

start() {
  coproc sql
  echo 'SELECT count(*) FROM t;' >&"${COPROC[1]}"
  read -r <&"${COPROC[0]}"
}

step() {
  local found
  if found=$(advance "$1"); then
    [ "$found" = $rows ] || outdated "$found of $rows rows have the last step"
  else
    # A supervisor starts the program again. The commit that has failed may have taken effect.
    found=$(sql "SELECT count(*) FROM t WHERE n >= $(($1 - 1))")
    [ "$found" = $rows ] || outdated "$found of $rows rows have the last step, after an error"
    exit 1
  fi
}

recover() {
  [ "$(sql 'PRAGMA integrity_check')" = ok ] || fail "the database is damaged"
  found=$(sql "SELECT n FROM t GROUP BY n HAVING count(*) = $rows")
  is_between "$FLUSHED" "${found:--1}"
  sql "UPDATE t SET n = $BEGUN"
}
