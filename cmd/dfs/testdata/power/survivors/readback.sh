# One process overwrites and appends without a sync, and reads everything back. readback.c has the details. Its recovery tells the
# test how many writes each file has lost.
prepare() { cc -O -Wall -o "$LOCAL/readback" "$SCRIPTS/survivors/readback.c"; }

work() { "$LOCAL/readback" work "$LOCAL/model" >&3; }

recover() { "$LOCAL/readback" recover "$LOCAL/model" >&3; }
