"""A day's work with boto3, with default settings."""

import concurrent.futures
import hashlib
import io
import os
import subprocess
import urllib.error
import urllib.request

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

s3 = boto3.client("s3")
B = {"Bucket": "boto3"}


def dfs(*args, stdin=None):
    return subprocess.run([os.environ["DFS"], *args], input=stdin, stdout=subprocess.PIPE, check=True).stdout


def code_of(call, **args):
    try:
        call(**args)
    except ClientError as e:
        return e.response["Error"]["Code"]


def read(key, **args):
    return s3.get_object(**B, Key=key, **args)["Body"].read()


def keys(api="list_objects_v2", **args):
    pages = s3.get_paginator(api).paginate(**B, PaginationConfig={"PageSize": 3}, **args)
    return [o["Key"] for page in pages for o in page.get("Contents", [])]


s3.create_bucket(**B)
assert "boto3" in [b["Name"] for b in s3.list_buckets()["Buckets"]]

# An object is a file, and the reverse.
put = s3.put_object(**B, Key="a/hello.txt", Body=b"hello", ContentType="text/plain", Metadata={"by": "ann"}, Tagging="k=v")
assert put["ETag"] == '"%s"' % hashlib.md5(b"hello").hexdigest()
assert dfs("cat", "/s3/boto3/a/hello.txt") == b"hello"
dfs("put", "-", "/s3/boto3/a/file", stdin=b"from the shell")
assert read("a/file") == b"from the shell" and read("a/file", Range="bytes=5-7") == b"the"
head = s3.head_object(**B, Key="a/hello.txt")
assert (head["ContentType"], head["Metadata"], head["ContentLength"]) == ("text/plain", {"by": "ann"}, 5), head
assert "ContentEncoding" not in head, head
assert s3.get_object_tagging(**B, Key="a/hello.txt")["TagSet"] == [{"Key": "k", "Value": "v"}]

for algorithm in "CRC32", "SHA1", "SHA256":
    put = s3.put_object(**B, Key="sum", Body=os.urandom(100_000), ChecksumAlgorithm=algorithm)
    assert s3.get_object(**B, Key="sum", ChecksumMode="ENABLED")["Checksum" + algorithm] == put["Checksum" + algorithm]
assert code_of(s3.put_object, **B, Key="a/hello.txt", Body=b"other", ChecksumCRC32="AAAAAA==") == "BadDigest"
assert read("a/hello.txt") == b"hello"

odd = ["odd/" + k for k in ("a b+c", "a-b", "a.txt", "a/b", "a0", "k=v;x:y", "100%", "ü/日本", "q?&#", "tab\there")]
for key in odd:
    s3.put_object(**B, Key=key, Body=key.encode())
    assert read(key) == key.encode()
assert keys(Prefix="odd/") == keys("list_objects", Prefix="odd/") == sorted(odd, key=str.encode)

# Multipart uploads, copies and downloads.
large = os.urandom(20_000_000)
s3.upload_fileobj(io.BytesIO(large), "boto3", "large")
s3.copy({**B, "Key": "large"}, "boto3", "copy")
back = io.BytesIO()
s3.download_fileobj("boto3", "copy", back)
assert back.getvalue() == large and s3.head_object(**B, Key="large")["ETag"].endswith('-3"')
upload = s3.create_multipart_upload(**B, Key="abandoned")["UploadId"]
assert [u["UploadId"] for u in s3.list_multipart_uploads(**B)["Uploads"]] == [upload]
s3.abort_multipart_upload(**B, Key="abandoned", UploadId=upload)

with concurrent.futures.ThreadPoolExecutor(8) as pool:
    codes = list(pool.map(lambda i: code_of(s3.put_object, **B, Key="lock", Body=b"%d" % i, IfNoneMatch="*"), range(8)))
assert codes.count(None) == 1 and read("lock") == b"%d" % codes.index(None), codes
assert code_of(s3.put_object, **B, Key="lock", Body=b"", IfMatch='"0"') == "PreconditionFailed"

for version in "s3", "s3v4":  # Signature Versions 2 and 4
    signer, at = boto3.client("s3", config=Config(signature_version=version)), {**B, "Key": "signed/a b+ü"}
    url = signer.generate_presigned_url("put_object", {**at, "ContentType": "text/html"})
    urllib.request.urlopen(urllib.request.Request(url, version.encode(), {"Content-Type": "text/html"}, method="PUT"))
    url = signer.generate_presigned_url("get_object", {**at, "ResponseContentDisposition": 'inline; filename="a b"'})
    page = urllib.request.urlopen(url)
    assert page.read() == version.encode() and page.headers["Content-Security-Policy"] == "sandbox"
    assert (page.headers["Content-Type"], page.headers["Content-Disposition"]) == ("text/html", 'inline; filename="a b"')
    for bad in url.replace("/signed/", "/odd/"), signer.generate_presigned_url("get_object", at, ExpiresIn=-60):
        try:
            raise AssertionError(urllib.request.urlopen(bad))
        except urllib.error.HTTPError as e:
            assert e.code in (400, 403), e

for version in "s3", "s3v4":
    form = boto3.client("s3", config=Config(signature_version=version)).generate_presigned_post(
        "boto3", "form/${filename}", Conditions=[["content-length-range", 1, 10]])
    fields = [(f'name="{name}"', value) for name, value in form["fields"].items()] + [('name="file"; filename="a.txt"', version)]
    body = "".join(f"--b\r\nContent-Disposition: form-data; {names}\r\n\r\n{value}\r\n" for names, value in fields) + "--b--\r\n"
    urllib.request.urlopen(urllib.request.Request(form["url"], body.encode(), {"Content-Type": "multipart/form-data; boundary=b"}))
    assert read("form/a.txt") == version.encode()

# A new bucket is private, and has only the settings that it was given.
assert dfs("ls", "-d", "/s3/boto3").startswith(b"drwx------")
assert [g["Permission"] for g in s3.get_bucket_acl(**B)["Grants"]] == ["FULL_CONTROL"]
s3.put_object_acl(**B, Key="sum", ACL="private")
assert code_of(s3.get_bucket_policy, **B) == "NoSuchBucketPolicy"
s3.put_bucket_tagging(**B, Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
assert s3.get_bucket_tagging(**B)["TagSet"] == [{"Key": "k", "Value": "v"}]

assert code_of(s3.put_bucket_versioning, **B, VersioningConfiguration={"Status": "Enabled"}) == "NotImplemented"
assert code_of(s3.put_object, **B, Key="secret", ServerSideEncryption="AES256") == "NotImplemented"
assert code_of(s3.get_object, **B, Key="absent") == "NoSuchKey"
assert code_of(s3.delete_bucket, **B) == "BucketNotEmpty"
assert "Errors" not in s3.delete_objects(**B, Delete={"Objects": [{"Key": k} for k in keys()]})
s3.delete_bucket(**B)
