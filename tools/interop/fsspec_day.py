"""A day's work with fsspec. The script run says where, in the environment."""

import getpass
import os
import random
from pathlib import Path
from unittest import TestCase
from urllib.parse import urlsplit

import fsspec

url, top, key, work = (os.environ[name] for name in ("URL", "DIR", "KEY", "WORK"))
check = TestCase()
same = check.assertEqual

address = urlsplit(url)
where = dict(host=address.hostname, port=address.port, use_https=address.scheme == "https")
who = dict(user=key, password=os.environ["SECRET"]) if key else dict(user=getpass.getuser())
fs = fsspec.filesystem("webhdfs", **where, **who)
fs.tempdir = top + "/tmp"

fs.makedirs(top + "/a/b")
fs.pipe(top + "/a/b/x y+é=", b"old")
fs.pipe(top + "/a/b/x y+é=", b"one\ntwo\n")
same(fs.cat(top + "/a/b/x y+é="), b"one\ntwo\n")

big = random.Random(1).randbytes(12 << 20)
with fs.open(top + "/a/big", "wb", block_size=5 << 20) as f:
    for off in range(0, len(big), 1 << 20):
        f.write(big[off : off + (1 << 20)])
same(fs.size(top + "/a/big"), len(big))
same(fs.cat_file(top + "/a/big", start=-10), big[-10:])
with fs.open(top + "/a/big", block_size=1 << 16) as f:
    for off in (7 << 20, 3, len(big) - 5):
        f.seek(off)
        same(f.read(100), big[off : off + 100])
fs.copy(top + "/a/big", top + "/a/copy")
same(fs.ukey(top + "/a/copy"), fs.ukey(top + "/a/big"))
fs.get(top + "/a", work + "/a", recursive=True)
check.assertTrue(Path(work, "a/copy").read_bytes() == big)
fs.put(work + "/a/b", top + "/up", recursive=True)

with fs.transaction:
    with fs.open(top + "/committed", "wt") as f:
        f.write("all or nothing")
    same(fs.exists(top + "/committed"), False)
same(fs.read_text(top + "/committed"), "all or nothing")

fs.mv(top + "/a/copy", top + "/moved")
same([name[len(top) :] for name in fs.find(top)], ["/a/b/x y+é=", "/a/big", "/committed", "/moved", "/up/x y+é="])
same(fs.glob(top + "/*/b*g"), [top + "/a/big"])
same(fs.du(top + "/a"), len(big) + 8)
same(fs.content_summary(top + "/a")["length"], len(big) + 8)
fs.chmod(top + "/moved", "600")
fs.set_replication(top + "/moved", 2)
same([fs.info(top + "/moved")[field] for field in ("permission", "replication", "type")], ["600", 2, "file"])
with check.assertRaises(FileNotFoundError):
    fs.cat_file(top + "/none")

if key:
    with check.assertRaises(PermissionError):
        fsspec.filesystem("webhdfs", user="root", **where).ls("/")
    token = fs.get_delegation_token()
    by_token = fsspec.filesystem("webhdfs", token=token, **where)
    by_token.pipe(top + "/by-token", b"yes")
    same(by_token.cat(top + "/by-token"), b"yes")
    check.assertGreater(fs.renew_delegation_token(token), 0)
    fs.cancel_delegation_token(token)
    with check.assertRaises(PermissionError):
        by_token.ls(top)

fs.rm(top, recursive=True)
same(fs.exists(top), False)
