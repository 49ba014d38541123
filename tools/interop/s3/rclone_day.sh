# A day's work with rclone.
export RCLONE_CONFIG=/dev/null RCLONE_CA_CERT=$AWS_CA_BUNDLE RCLONE_RETRIES=1 RCLONE_LOW_LEVEL_RETRIES=1 RCLONE_S3_UPLOAD_CUTOFF=6M
export RCLONE_CONFIG_DFS_TYPE=s3 RCLONE_CONFIG_DFS_PROVIDER=Other RCLONE_CONFIG_DFS_ENDPOINT=$AWS_ENDPOINT_URL RCLONE_CONFIG_DFS_REGION=$AWS_REGION
export RCLONE_CONFIG_DFS_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID RCLONE_CONFIG_DFS_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
unset AWS_CA_BUNDLE # rclone does not start with it
mkdir -p "tree/a b/ü"
for i in $(seq 30); do echo "$i" >"tree/a b/ü/$i+.txt"; done
head -c 16M /dev/urandom >tree/large

rclone sync tree dfs:rclone/tree
rclone check tree dfs:rclone/tree
rm "tree/a b/ü/7+.txt"
echo changed >"tree/a b/ü/8+.txt"
touch -d 2020-01-01 "tree/a b/ü/9+.txt" # rclone copies the object onto itself to change its time
rclone sync tree dfs:rclone/tree
rclone move dfs:rclone/tree dfs:rclone/moved
rclone check --download tree dfs:rclone/moved
rclone copy dfs:rclone/moved back
[ "$(date -r "back/a b/ü/9+.txt" +%F)" = 2020-01-01 ]
rclone rcat dfs:rclone/piped <tree/large
"$DFS" cat /s3/rclone/piped | cmp - tree/large
rclone purge dfs:rclone
