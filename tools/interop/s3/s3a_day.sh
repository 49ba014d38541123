# A day's work with Hadoop's S3A, on a tree that another kind of client has made.
"$DFS" mkdir -p /s3/s3a/moved/a/b/c /s3/s3a/deleted/a/b/c /s3/s3a/emptied/day=1
"$DFS" touchz /s3/s3a/moved/a/b/c/f /s3/s3a/deleted/a/b/c/f
keytool -importcert -noprompt -file "$AWS_CA_BUNDLE" -keystore trust.jks -storetype JKS -storepass changeit
java -XX:TieredStopAtLevel=1 -Djavax.net.ssl.trustStore=trust.jks -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
  -cp "$INSTALLED/*" "$(dirname "$0")/S3ADay.java"
[ "$("$DFS" ls -C /s3/s3a | xargs)" = "/s3/s3a/emptied /s3/s3a/there" ]
