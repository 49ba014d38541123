# A file holds an ext4 file system, like the disk of a virtual machine. After the replay of its journal it must be consistent, and
# have its synced files.
guest=$LOCAL/guest kept=10

prepare() {
  mkdir -p "$guest"
  truncate -s 12M image
  mkfs.ext4 -q -b 4096 image
}

start() { mount -o loop image "$guest"; }

step() {
  rm -f "$guest/synced$(($1 - kept))"
  text "$1" >"$guest/synced$1"
  sync "$guest/synced$1" "$guest"
  text "$1" >"$guest/unsynced$(($1 % 3))"
}

recover() {
  start
  for ((n = DONE; n > 0 && n > BEGUN - kept; n--)); do
    text $n >"$LOCAL/synced"
    has_synced "$guest/synced$n" "$LOCAL/synced"
  done
  step $BEGUN
  umount "$guest"
  e2fsck -fn image
}
