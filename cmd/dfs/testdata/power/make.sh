# On ext4 too, make can take an incomplete output for up to date. But all files must be readable, and a full build must work.
prepare() {
  printf '%s\n' 'program: main.o step.o' $'\t$(CC) -o $@ $^' >Makefile
  echo 'int printf(const char *, ...); extern int step[]; int main() { printf("%d", step[4999]); }' >main.c
  echo 'int step[] = {[0 ... 4999] = 0};' >step.c
  make -s
}

step() {
  sed -i "s/= [0-9]*}/= $1}/" step.c
  make -s
}

recover() {
  cat ./* >/dev/null
  last=$(sed 's/.*= \([0-9]*\)};/\1/' step.c)
  is_between "$FLUSHED" "$last"
  make -s && [ "$(./program)" = "$last" ] || make -s --always-make
  [ "$(./program)" = "$last" ]
}
