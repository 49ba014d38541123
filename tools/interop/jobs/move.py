"""A tree moves from HDFS by the manual, and is equal after each copy."""

import difflib
from functools import cache

import hdfs
from manual import Page

GATEWAY = "swebhdfs://gw:7443"

# The large file has two blocks, and the tree has 150 MiB.
TREE = r"""
mkdir -p data/{sales/day={1,2,3},private,shared,empty}
head -c 140M /dev/urandom >data/sales/large
for day in 1 2 3; do head -c 3M /dev/urandom >data/sales/day=$day/part; done
for file in private/{notes,log,old} 'shared/größe 100%+a&b' sales/before-acl; do echo "$file" >"data/$file"; done
touch data/sales/_SUCCESS
hdfs dfs -put data /data
hdfs dfs -chown -R ann:sales /data/sales
hdfs dfs -chown -R bob /data/private
hdfs dfs -chown ann /data
hdfs dfs -chmod -R o-rwx /data/sales /data/private
hdfs dfs -chmod 1777 /data/shared
hdfs dfs -setfacl -m user:bob:r-x,default:user:bob:r-x,default:group:sales:rwx /data/sales
hdfs dfs -setfacl -m user:ann:rw-,group:sales:r--,mask::r-- '/data/private/{notes,log}'
hdfs dfs -setfattr -n user.origin -v camera /data/sales/large
hdfs dfs -setfattr -n user.binary -v 0x00ff80 /data/sales
hdfs dfs -setfattr -n trusted.checked -v yes /data/private/notes
hdfs dfs -touch -m -t 20200102:030405 /data/private/notes
"""

CHANGES = r"""
hdfs dfs -mv /data/sales/large /data/shared/renamed
hdfs dfs -mv /data/sales/day=1 /data/sales/day=0
hdfs dfs -rm -r /data/sales/day=2 /data/private/old
hdfs dfs -put data/sales/day=2 /data/sales/day=4
hdfs dfs -put -f data/sales/day=1/part /data/sales/day=3/part
hdfs dfs -appendToFile data/private/old /data/private/log
hdfs dfs -appendToFile data/private/old /data/sales/before-acl
hdfs dfs -setfacl -b /data/private/notes
hdfs dfs -setfacl -m group:sales:rwx /data
hdfs dfs -chown bob:sales /data/empty /data/sales/_SUCCESS
hdfs dfs -setfattr -n user.binary -v 0x01 /data/sales
"""


@cache
def prepare(cluster):
    """Fills HDFS, and follows the page until distcp can run."""
    hdfs.start(cluster)
    cluster.gw.run(TREE)
    page = Page("docs/guide/moving-from-hdfs.md", cluster)
    page.follow(until="3. Copy a snapshot")
    return page


def attributes(gw, fs):
    """Describes /data in sorted lines, each of which names a file and one of its attributes."""
    lines, names = [], []
    for line in gw.run(f"hdfs dfs -getfacl -R {fs}/data; hdfs dfs -getfattr -R -d -e hex {fs}/data").splitlines():
        if line.startswith("# file: "):
            names.append(line.removeprefix(f"# file: {fs}"))
        elif line:
            lines.append(f"{names[-1]}: {line}")
    names = sorted(set(names))
    stats = gw.run("hdfs dfs -stat '%F, %b bytes, blocks of %o, modified %Y' " + " ".join(f"'{fs}{name}'" for name in names))
    return sorted(lines + [f"{name}: {stat}" for name, stat in zip(names, stats.splitlines(), strict=True)])


def check_bytes(gw, source, target):
    """Compares a tree in HDFS with one on the mount, without relying on checksums or the gateway."""
    gw.run(f"rm -rf fetched; hdfs dfs -get {source} fetched; diff -r fetched /mnt/dfs{target}")


def check_equal(gw, ignored=()):
    """Compares both trees, except for the lines of attributes() that have an ignored prefix."""
    source, copy = ([line for line in attributes(gw, fs) if not line.startswith(ignored)] for fs in ("hdfs://namenode", GATEWAY))
    differences = list(difflib.unified_diff(source, copy, "HDFS", "dfs", n=0, lineterm=""))
    assert not differences, "\n".join(differences)
    check_bytes(gw, "/data", "/data")


def move(cluster):
    page, gw = prepare(cluster), cluster.gw
    with cluster.budget("the first copy", calls=1000, requests=350, read_mib=170, written_mib=160):
        page.follow(until="4. Catch up")
    check_equal(gw)
    gw.run(CHANGES)
    with cluster.budget("catching up", calls=500, requests=220, read_mib=20, written_mib=7):
        page.follow(until="5. Compare")
    check_equal(gw, ignored="/data: ")  # -diff skips the top directory.
    with cluster.budget("comparing", calls=400, requests=200, read_mib=170):
        page.follow(until="6. Switch over")
    check_equal(gw)
    page.follow()

    # The owners and ACLs work on a mount, and a new file gets its directory's group, as in HDFS.
    gw.run("cat /mnt/dfs/data/private/notes", "bob")
    gw.run("! cat /mnt/dfs/data/private/notes", "ann")
    assert gw.run("cd /mnt/dfs/data/sales; touch new; stat -c %G new", "ann") == "sales\n"
