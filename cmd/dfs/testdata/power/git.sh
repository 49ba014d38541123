# Git commits and checks out. Its repository must be intact, and a reset must repair the working tree. By default git does not
# sync loose objects, and its repository then breaks on ext4 too.
export GIT_CONFIG_NOSYSTEM=1

commit() {
  for i in 0 1 2; do text $(($1 + i)) >file$i; done
  ! $SURVIVES || sync file? # Their writers have ended, so only a sync keeps git from adding what a power failure has left.
  git add .
  git commit -qm "$1"
}

prepare() {
  git init -q -b main --template=
  printf '%s\n' '[core]' 'fsync = all' '[maintenance]' 'auto = false' '[user]' 'name = Test' 'email = test@example.com' >>.git/config
  commit 0
}

step() {
  commit "$1"
  git checkout -q main^
  git checkout -q main
}

recover() {
  find .git -name '*.lock' -delete # Git's error message advises this.
  git status --short
  git fsck --no-dangling
  git reset -q --hard
  git checkout -q main
  last=$(git log -1 --format=%s)
  is_between "$DONE" "$last"
  for i in 0 1 2; do text $((last + i)) | cmp - file$i; done
  [ "$last" = $BEGUN ] || commit $BEGUN
}
