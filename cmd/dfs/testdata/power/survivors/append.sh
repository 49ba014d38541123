# Each step appends to a file with a new program, and some steps sync it with another. A sync that succeeds confirms all earlier
# appends, although their writers have ended.
sync_every=4

# 'lines FIRST LAST' prints what these steps append.
lines() { seq $(($1 * 1000)) $(($2 * 1000 + 999)); }

prepare() { lines 0 0 >file; }

step() {
  lines "$1" "$1" >>file
  [ $(($1 % sync_every)) != 0 ] || sync file
}

recover() {
  synced=$((DONE - DONE % sync_every))
  lines "$FLUSHED" $((synced > FLUSHED ? synced : FLUSHED)) >"$LOCAL/synced"
  has_synced file "$LOCAL/synced"
  lines $BEGUN $BEGUN >file
  sync file
}
