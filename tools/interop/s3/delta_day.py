"""A day's work with Delta Lake."""

import os
import subprocess

import pyarrow as pa
from deltalake import DeltaTable, write_deltalake

subprocess.run([os.environ["DFS"], "mkdir", "/s3/delta"], check=True)
URI = "s3://delta/table"


def rows(first, count, text="new"):
    ids = range(first, first + count)
    return pa.table({"id": ids, "part": [f"p {i % 2}" for i in ids], "text": [text] * count})


def read(table, columns):
    # With the default engine, one of pyarrow's threads can hang Python while it exits.
    return table.to_pyarrow_table(columns=columns, engine="datafusion")


def content(**args):
    return dict(zip(*read(DeltaTable(URI, **args), ["id", "text"]).to_pydict().values()))


for i in range(5):
    write_deltalake(URI, rows(100 * i, 100), mode="append", partition_by=["part"])
table = DeltaTable(URI)
table.delete("id < 50")
table.merge(rows(450, 100, "merged"), "t.id = s.id", "s", "t").when_matched_update_all().when_not_matched_insert_all().execute()
table.optimize.compact()
table.create_checkpoint()
assert content(version=1) == {i: "new" for i in range(200)}
assert table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
assert content() == {i: "new" if i < 450 else "merged" for i in range(50, 550)}

# Three of 20 columns are 9 of 61 MiB.
wide = pa.table({f"c{i}": pa.Array.from_buffers(pa.int64(), 400_000, [None, pa.py_buffer(os.urandom(3_200_000))]) for i in range(20)})
write_deltalake("s3://delta/wide", wide)
three = ["c2", "c9", "c16"]
assert read(DeltaTable("s3://delta/wide"), three).sort_by("c2").equals(wide.select(three).sort_by("c2"))
