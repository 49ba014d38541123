# A day's work with the aws command.
mkdir -p "tree/a b/ü"
for i in $(seq 30); do echo "$i" >"tree/a b/ü/$i+.txt"; done
head -c 20M /dev/urandom >tree/large

aws s3 mb s3://aws
aws s3 cp tree/large s3://aws/large
"$DFS" cat /s3/aws/large | cmp - tree/large
aws s3 sync --quiet tree s3://aws/tree
[ -z "$(aws s3 sync tree s3://aws/tree)" ]
rm "tree/a b/ü/7+.txt"
aws s3 sync --delete tree s3://aws/tree
aws s3 mv --quiet --recursive s3://aws/tree s3://aws/moved
aws s3 sync --quiet s3://aws/moved back
diff -r tree back
echo piped | aws s3 cp - s3://aws/piped
[ "$(curl -fsS --cacert "$AWS_CA_BUNDLE" "$(aws s3 presign s3://aws/piped)")" = piped ]
aws s3 rb --force s3://aws
