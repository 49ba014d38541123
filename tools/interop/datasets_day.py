"""pandas, DuckDB and Polars must read the same rows through WebHDFS as on a mount, also from data
sets with symbolic links. The script run says where, in the environment."""

import getpass
import os
from pathlib import Path
from unittest import TestCase
from urllib.parse import urlsplit

import duckdb
import fsspec
import numpy
import pandas
import polars

url, top, key, mount = (os.environ[name] for name in ("URL", "DIR", "KEY", "MOUNT"))
same = TestCase().assertEqual

address = urlsplit(url)
where = dict(host=address.hostname, port=address.port, use_https=address.scheme == "https")
who = dict(user=key, password=os.environ["SECRET"]) if key else dict(user=getpass.getuser())
fs = fsspec.filesystem("webhdfs", **where, **who)

# Each data set has 100 rows of its own, and 100 behind a link.
local = Path(mount + top)
for first, name in enumerate(("files/a", "source", "days/day=0/part", "old/part")):
    (local / name).parent.mkdir(parents=True, exist_ok=True)
    pandas.DataFrame({"n": range(100 * first, 100 * first + 100)}).to_parquet(local / f"{name}.parquet")
(local / "files/b.parquet").symlink_to("../source.parquet")
(local / "days/day=1").symlink_to("../old")

duckdb.register_filesystem(fs)


def duckdb_rows(pattern):
    return duckdb.execute("select * from read_parquet(?) order by n", [pattern]).fetchall()


def pandas_rows(path, **options):
    return pandas.read_parquet(path, **options).sort_values("n").values.tolist()


for name, pattern in (("files", "*.parquet"), ("days", "*/*.parquet")):
    for reader, on_mount, through_gateway in (
        ("pandas", pandas_rows(local / name), pandas_rows(f"{top}/{name}", filesystem=fs)),
        ("DuckDB", duckdb_rows(f"{local}/{name}/{pattern}"), duckdb_rows(f"webhdfs://{top}/{name}/{pattern}")),
    ):
        print(f"{reader}, linked {name}: {len(on_mount)} rows on the mount, {len(through_gateway)} through WebHDFS")
        same(len(on_mount), 200)
        same(through_gateway, on_mount)

# Polars reads the footer and the columns of a file by ranges.
proof = f"delegation={fs.get_delegation_token()}" if key else f"user.name={who['user']}"
frame = polars.scan_parquet(f"{url}/webhdfs/v1{top}/source.parquet?op=OPEN&{proof}").collect()
print(f"Polars: {len(frame)} rows from an OPEN URL")
same(frame["n"].to_list(), list(range(100, 200)))
same(polars.read_parquet(f"{url}/webhdfs/v1{top}/source.parquet?op=OPEN&{proof}")["n"].to_list(), list(range(100, 200)))

# Three of 20 columns are 9 of 61 MiB.
wide = pandas.DataFrame(numpy.random.default_rng(1).integers(1 << 62, size=(400_000, 20))).add_prefix("c")
wide.to_parquet(local / "wide.parquet", use_dictionary=False)
three = ["c2", "c9", "c16"]
for frame in (
    pandas.read_parquet(f"{top}/wide.parquet", filesystem=fs, columns=three),
    duckdb.read_parquet(f"webhdfs://{top}/wide.parquet").select(*three).df(),
    polars.scan_parquet(f"{url}/webhdfs/v1{top}/wide.parquet?op=OPEN&{proof}").select(three).collect().to_pandas(),
):
    same(frame.equals(wide[three]), True)

fs.rm(top + "/days", recursive=True)
same(fs.exists(top + "/old/part.parquet"), True)
