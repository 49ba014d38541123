# A log may lose its end, but nothing that was synced. It has no gap, and takes further lines. One log is opened for each append,
# one stays open, and one is new and never synced. If the shell survives, only the open log is safe from gaps after the last sync,
# because a new tee may append to what is left of the others.
sync_every=7

# 'lines FIRST LAST' prints what these steps append.
lines() { seq $((100000000 + $1 * 9000)) $((100000000 + $2 * 9000 + 8999)); }

rotate() {
  rm -f new.log
  lines "$1" "$1" | tee reopened.log >open.log
}

prepare() { rotate 0; }

start() {
  exec 4>>open.log
  lines "$FLUSHED" "$FLUSHED" >>new.log
}

step() {
  lines "$1" "$1" | tee -a reopened.log new.log >&4
  [ $(($1 % sync_every)) != 0 ] || sync reopened.log open.log
}

recover() {
  synced=$((DONE - DONE % sync_every))
  lines "$FLUSHED" $((synced > FLUSHED ? synced : FLUSHED)) >"$LOCAL/synced"
  lines "$FLUSHED" $BEGUN >"$LOCAL/whole"
  has_synced reopened.log "$LOCAL/synced"
  has_synced open.log "$LOCAL/synced"
  for log in *.log; do
    if ! $SURVIVES || [ "$log" = open.log ]; then is_prefix "$log" "$LOCAL/whole"; fi
    cat "$log" "$LOCAL/synced" >"$LOCAL/continued"
    cat "$LOCAL/synced" >>"$log"
    sync "$log" || { $SURVIVES && sync "$log"; } # A machine that has survived may report the loss once.
    cmp "$log" "$LOCAL/continued"
  done
  rotate $BEGUN
}
