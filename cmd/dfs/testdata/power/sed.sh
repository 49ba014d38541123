# 'sed -i' renames a file over the old one without a sync. One whole version must remain.
version() { seq -f "$1 %g" 3000; }

prepare() { version 0 >document; }

step() { sed -i "s/^[0-9]*/$1/" document; }

recover() {
  read -r last _ <document || lost "$(version "$FLUSHED" | wc -c)" document
  is_between "$FLUSHED" "$last"
  version "$last" | cmp - document
  rm -f sed*
  step $BEGUN
}
