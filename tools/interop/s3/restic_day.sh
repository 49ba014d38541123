# A day's work with restic.
export RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/restic RESTIC_PASSWORD=interop RESTIC_CACERT=$AWS_CA_BUNDLE
mkdir tree
for i in $(seq 30); do head -c 100K /dev/urandom >"tree/$i"; done
head -c 20M /dev/urandom >tree/large

restic init
restic backup tree
head -c 5M /dev/urandom >tree/large
restic backup tree
restic forget --keep-last 1 --prune
restic check --read-data
restic restore latest --target back
diff -r tree back/tree
