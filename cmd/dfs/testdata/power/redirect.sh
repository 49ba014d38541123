# The shell's '>' empties a file and writes it again. The start of one version must remain, which may be nothing.
prepare() { step 0; }

step() { text "$1" >document; }

recover() {
  if [ "$(stat -c %s document)" != 0 ]; then
    read -r last <document
    is_between "$FLUSHED" "$last"
    text "$last" >"$LOCAL/whole"
    is_prefix document "$LOCAL/whole"
  fi
  step $BEGUN
}
