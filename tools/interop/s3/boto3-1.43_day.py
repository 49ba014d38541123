"""A day with boto3 1.43, whose next upload stalls if an empty object has not got "100 Continue"."""

import boto3
from botocore.config import Config

# A stall ends in an error, because the client may not try again.
config = Config(request_checksum_calculation="when_required", read_timeout=30, retries={"total_max_attempts": 1})
s3 = boto3.client("s3", config=config)
B = {"Bucket": "older-boto3"}

s3.create_bucket(**B)
bodies = [b"", b"text", b"", b"", b"more" * (5 << 20)]
for i, body in enumerate(bodies):
    s3.put_object(**B, Key=str(i), Body=body, IfNoneMatch="*")
assert [s3.get_object(**B, Key=str(i))["Body"].read() for i in range(len(bodies))] == bodies
