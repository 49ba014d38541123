# The editor keeps a backup until it has synced the new version. The file or that backup must have the last save.
prepare() { text 0 >document; }

step() {
  text "$1" >"$LOCAL/typed"
  vi -u NONE -i NONE -N -es -c 'set backupskip= fsync' -c %delete -c "read $LOCAL/typed" -c g/^$/delete -c wq document
}

recover() {
  text "$DONE" >"$LOCAL/saved"
  if ! cmp -s document <(text $BEGUN) && ! cmp -s document "$LOCAL/saved"; then
    [ ! -e document~ ] || mv document~ document
    has_synced document "$LOCAL/saved"
    cmp document "$LOCAL/saved"
  fi
  find . -type f ! -name document -delete
  step $BEGUN
}
