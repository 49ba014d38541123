"""Each mode of distcp completes within a quota that holds only its result, and what the manual adds to that."""

from move import GATEWAY, check_bytes, prepare

SOURCE, PARENT, TARGET = "/modes", "/data/modes", "/data/modes/copy"
SIZE_MIB = 33  # Nearly all is in one file, so no mode has space for a second copy of it.

FILL = f"""
mkdir -p modes/d
head -c 32M /dev/urandom >modes/large
head -c 100K /dev/urandom >modes/d/small
hdfs dfs -D dfs.blocksize=4m -put modes {SOURCE}
hdfs dfsadmin -allowSnapshot {SOURCE}
"""
APPEND = f"hdfs dfs -appendToFile modes/d/small {SOURCE}/large"


def distcp(cluster):
    prepare(cluster)
    gw, admin = cluster.gw, cluster.admin
    gw.run(FILL)
    admin.run(f"dfs mkdir {PARENT}")

    def copy(fs, options, written_mib, spare_mib=0, result=SOURCE):
        admin.run(f"dfs quota set --space {3 * (SIZE_MIB + spare_mib)}M {PARENT}")
        limits = {"requests": 100, "read_mib": 3 * SIZE_MIB} if fs == GATEWAY else {}
        options += " -pbugp" if fs == GATEWAY else " -pugp"  # The adapter cannot preserve the block size.
        with cluster.budget(f"{fs} {options}", calls=500, written_mib=written_mib, **limits):
            gw.run(f"hadoop distcp -D mapreduce.client.progressmonitor.pollinterval=100 {options} {SOURCE} {fs}{TARGET}")
        check_bytes(gw, result, TARGET)

    def copy_anew(fs, options, written_mib=SIZE_MIB, spare_mib=0):
        admin.run(f"dfs rm -r -f {TARGET}")
        copy(fs, options, written_mib, spare_mib)

    def snapshot(name):
        admin.run(f"dfs snapshot create {TARGET} {name}")

    for fs in cluster.url, GATEWAY:
        for options in "", "-atomic", "-direct", "-strategy dynamic", "-update":
            copy_anew(fs, options)
        # Both distcp's temporary file and WebHDFS's atomic CREATE keep a file until its replacement is complete.
        copy(fs, "-overwrite", SIZE_MIB, spare_mib=SIZE_MIB)
        copy(fs, "-overwrite -direct", SIZE_MIB, spare_mib=SIZE_MIB if fs == GATEWAY else 0)
        gw.run(f"echo changed | tee /mnt/dfs{TARGET}/d/small /mnt/dfs{TARGET}/surplus")
        copy(fs, "-update -delete", 1)

    # These modes need concat, checksums or snapshots, which the adapter lacks.
    copy_anew(GATEWAY, "-blocksperchunk 2", 2 * SIZE_MIB, spare_mib=8)  # CONCAT copies one part at a time.
    gw.run(APPEND)
    copy(GATEWAY, "-update -append", 1)
    snapshot("a")
    gw.run(f"hdfs dfs -createSnapshot {SOURCE} a; hdfs dfs -mv {SOURCE}/large {SOURCE}/d; hdfs dfs -rm {SOURCE}/d/small")
    gw.run(f"hdfs dfs -createSnapshot {SOURCE} b")
    copy(GATEWAY, "-update -diff a b", 1)
    snapshot("b")
    copy(GATEWAY, "-update -rdiff b a", 1, result=f"{SOURCE}/.snapshot/a")
    admin.run(f"dfs snapshot rm {TARGET} a b; dfs rm -r {PARENT}")
