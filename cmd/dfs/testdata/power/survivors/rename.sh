# Each step renames a file over the document, without a sync. The step before has written that file, so the power always fails
# between a write and its rename. One whole version must remain.
draft() { text "$1" >"draft$1"; }

prepare() { text 0 >document; }

start() { draft $BEGUN; }

step() {
  draft $(($1 + 1))
  mv "draft$1" document
  cat document >"$LOCAL/found"
  if ! text "$1" | cmp - "$LOCAL/found"; then
    outdated "the rename has succeeded, but the document is not version $1"
    exit 1
  fi
}

recover() {
  read -r last <document || lost "$(text "$FLUSHED" | wc -c)" document
  is_between "$FLUSHED" "$last"
  text "$last" >"$LOCAL/whole"
  has_synced document "$LOCAL/whole"
  rm -f draft*
  start
  mv draft$BEGUN document
}
