"""A day's work with DuckDB."""

import os
import pathlib
import subprocess

import duckdb
import duckdb_extension_httpfs

env = os.environ
subprocess.run([env["DFS"], "mkdir", "/s3/duckdb"], check=True)
extension = next(pathlib.Path(duckdb_extension_httpfs.__file__).parent.rglob("httpfs.duckdb_extension"))
db = duckdb.connect(config={"autoinstall_known_extensions": False})
db.execute(f"""
    LOAD '{extension}';
    SET ca_cert_file = '{env["AWS_CA_BUNDLE"]}';
    CREATE SECRET (TYPE s3, KEY_ID '{env["AWS_ACCESS_KEY_ID"]}', SECRET '{env["AWS_SECRET_ACCESS_KEY"]}',
        REGION '{env["AWS_REGION"]}', ENDPOINT '{env["AWS_ENDPOINT_URL"].removeprefix("https://")}', URL_STYLE 'path');
    SET s3_uploader_max_filesize = '50GB'; -- for small parts
    CREATE TABLE t AS SELECT range AS id, range % 4 AS part, md5(range::text) AS text FROM range(400000);
    COPY t TO 's3://duckdb/t.parquet';
    COPY t TO 's3://duckdb/by part' (FORMAT parquet, PARTITION_BY (part));
    COPY (FROM t LIMIT 1000) TO 's3://duckdb/t.csv';
""")


def count(source):
    return db.sql("SELECT count(*) FROM " + source).fetchall()[0][0]


assert count("'s3://duckdb/t.parquet' WHERE text = md5(id::text)") == 400_000
assert count("read_parquet('s3://duckdb/by part/*/*.parquet', hive_partitioning = true) WHERE part = 2") == 100_000
assert count("'s3://duckdb/t.csv'") == 1000
assert subprocess.check_output([env["DFS"], "cat", "/s3/duckdb/t.csv"]).count(b"\n") == 1001
