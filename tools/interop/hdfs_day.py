"""A day's work with the package hdfs. The script run says where, in the environment."""

import filecmp
import os
import random
from pathlib import Path
from unittest import TestCase

import requests
from hdfs import Client, HdfsError, InsecureClient, TokenClient

url, top, key, work = (os.environ[name] for name in ("URL", "DIR", "KEY", "WORK"))
check = TestCase()
same = check.assertEqual


def fails(words):
    return check.assertRaisesRegex(HdfsError, words)


if key:
    session = requests.Session()
    session.auth = (key, os.environ["SECRET"])
    c = Client(url, root=top, session=session)
else:
    c = InsecureClient(url, root=top)

c.write("notes/a b+%é=.txt", "one\n", encoding="utf-8")
c.write("notes/a b+%é=.txt", b"two\n", append=True)
with c.read("notes/a b+%é=.txt", offset=2, length=4) as r:
    same(r.read(), b"e\ntw")
with c.write("notes/lines", encoding="utf-8", permission=600, replication=2) as w:
    for i in range(1000):
        w.write(f"{i}\n")
with c.read("notes/lines", encoding="utf-8", delimiter="\n") as r:
    same(list(r)[999], "999")
same(c.list("notes"), ["a b+%é=.txt", "lines"])
same([c.status("notes/lines")[field] for field in ("permission", "replication")], ["600", 2])
same(c.status("none", strict=False), None)
with fails("does not exist"):
    c.list("none")
big = random.Random(1).randbytes(64 << 20)
for data in (b"", big):
    with fails("already exists"):
        c.write("notes/lines", data)

tree = Path(work, "tree")
(tree / "deep").mkdir(parents=True)
(tree / "big").write_bytes(big)
for i in range(20):
    (tree / "deep" / f"part-{i:05}").write_text(str(i))
c.upload("tree", str(tree), n_threads=4)
c.upload("tree/big", str(tree / "big"), overwrite=True)
same([(len(dirs), len(files)) for _, dirs, files in c.walk("tree")], [(1, 1), (0, 20)])
same(len(c.parts("tree/deep")), 20)
same([c.content("tree")[field] for field in ("directoryCount", "fileCount", "length")], [2, 21, len(big) + 30])
back = c.download("tree", os.path.join(work, "back"), n_threads=4)
for file in tree.rglob("*"):
    check.assertTrue(file.is_dir() or filecmp.cmp(file, back / file.relative_to(tree), shallow=False), file)

c.write("digits", b"123456789")
same(c.checksum("digits"), {"algorithm": "COMPOSITE-CRC32C", "bytes": "e3069283", "length": 4})
c.set_permission("digits", 640)
c.set_times("digits", modification_time=1234)
c.set_replication("digits", 2)
c.set_owner("digits", group=c.status("digits")["group"])
c.set_acl("digits", "user:nobody:r--", clear=False)
same(c.acl_status("digits")["entries"], ["user:nobody:r--", "group::r--"])
c.remove_acl("digits")
same([c.status("digits")[field] for field in ("permission", "modificationTime", "replication")], ["640", 1234, 2])
c.rename("digits", "notes")
with fails("Unable to rename"):
    c.rename("notes/digits", "notes/lines")

if key:
    with fails("Authentication failure"):
        InsecureClient(url, user="root").list("/")
    token = session.get(url + "/webhdfs/v1/?op=GETDELEGATIONTOKEN").json()["Token"]["urlString"]
    by_token = TokenClient(url, token, root=top)
    by_token.write("by-token", b"yes")
    with by_token.read("by-token") as r:
        same(r.read(), b"yes")

same(c.delete("tree", recursive=True, skip_trash=False), True)
with fails("non empty"):
    c.delete("notes")
same([c.delete(top, recursive=True) for _ in range(2)], [True, False])
