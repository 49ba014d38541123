# Files that tar has unpacked may be absent or short. 'rsync -a' must repair them, although it compares only sizes and times.
prepare() {
  mkdir -p "$LOCAL"/tree/{0,1}
  for i in {1..10}; do text "$i" >"$LOCAL/tree/$((i % 2))/$i"; done
  seq 200000 >"$LOCAL/tree/large"
  tar -cf "$LOCAL/tree.tar" --format=posix -C "$LOCAL/tree" .
}

step() {
  rm -rf "copy$(($1 - 3))"
  mkdir "copy$1"
  tar -xf "$LOCAL/tree.tar" -b 4096 -C "copy$1" # A last small write could leave zeros that deceive rsync on ext4.
}

recover() {
  find . -type f -printf '%P\n' | while read -r file; do is_prefix "$file" "$LOCAL/tree/${file#*/}"; done
  mkdir -p "copy$DONE"
  for copy in copy*; do
    rsync -a "$LOCAL/tree/" "$copy"
    diff -rq "$LOCAL/tree" "$copy"
  done
  rm -r copy*
}
