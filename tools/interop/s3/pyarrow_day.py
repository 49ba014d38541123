"""A day's work with pyarrow, which uses the AWS SDK for C++."""

import os
import subprocess

import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.fs
import pyarrow.parquet as pq

env = os.environ
s3 = pa.fs.S3FileSystem(
    access_key=env["AWS_ACCESS_KEY_ID"], secret_key=env["AWS_SECRET_ACCESS_KEY"], region=env["AWS_REGION"],
    endpoint_override=env["AWS_ENDPOINT_URL"], tls_ca_file_path=env["AWS_CA_BUNDLE"],
    allow_bucket_creation=True, allow_bucket_deletion=True,
)

s3.create_dir("pyarrow/empty/below")
assert s3.get_file_info("pyarrow/empty/below").type == pa.fs.FileType.Directory

rows = 25_000
table = pa.table({"id": range(rows), "part": [i % 4 for i in range(rows)], "blob": [os.urandom(1000) for _ in range(rows)]})
pq.write_table(table, "pyarrow/t.parquet", filesystem=s3)
assert pq.read_table("pyarrow/t.parquet", filesystem=s3).equals(table)

for _ in range(2):  # The second time replaces the files.
    ds.write_dataset(
        table.slice(0, 1000), "pyarrow/by part", filesystem=s3, format="parquet",
        partitioning=["part"], partitioning_flavor="hive", existing_data_behavior="delete_matching",
    )
assert ds.dataset("pyarrow/by part", filesystem=s3, partitioning="hive").count_rows(filter=ds.field("part") == 2) == 250

s3.move("pyarrow/t.parquet", "pyarrow/moved/t.parquet")
assert s3.get_file_info("pyarrow/t.parquet").type == pa.fs.FileType.NotFound
assert pq.read_metadata("pyarrow/moved/t.parquet", filesystem=s3).num_rows == rows
s3.delete_dir("pyarrow/by part")
assert {f.base_name for f in s3.get_file_info(pa.fs.FileSelector("pyarrow"))} == {"empty", "moved"}
s3.delete_dir("pyarrow")

# A deleted data set leaves no directory in a bucket that is a link.
subprocess.run([env["DFS"], "mkdir", "/warehouse"], check=True)
subprocess.run([env["DFS"], "ln", "-s", "/warehouse", "/s3/linked"], check=True)
for markers in (False, True):
    ds.write_dataset(table.slice(0, 100), "linked/t", filesystem=s3, format="parquet", partitioning=["part"], create_dir=markers)
    s3.delete_dir("linked/t")
    assert s3.get_file_info("linked/t").type == pa.fs.FileType.NotFound
