# Runs versitygw's test suite, and compares its failures with the list.
set +x
unset AWS_CA_BUNDLE # The suite does not start with it, and uses SSL_CERT_FILE.
list=$(dirname "$0")/suite-failures.txt
suite 2>sdk.log | sed 's/\x1b\[[0-9;]*m//g' | grep -av '^RUN ' | tee results
sed -n 's/^FAIL \([A-Za-z0-9_]*\).*/\1/p' results | sort -u >failed
sed -n 's/^  *\([A-Za-z0-9_]*\)$/\1/p' "$list" | sort >listed
echo "$(grep -ac '^PASS ' results) tests pass and $(wc -l <failed) fail"
comm -23 failed listed | sed 's/^/fails, but is not in suite-failures.txt: /'
comm -13 failed listed | sed 's/^/no longer fails; remove it from suite-failures.txt: /'
cmp -s failed listed
