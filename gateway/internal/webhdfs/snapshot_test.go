package webhdfs

import "testing"

func TestSnapshots(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Mkdir(t.Context(), "/d", 0o755))
	must(t, g.root.Chown(t.Context(), "/d", 1000, 1000))
	g.play(t, "/d",
		send("PUT ./f?op=CREATE", "one", 201),
		do("PUT .?op=ALLOWSNAPSHOT", 403, "Superuser"),
		do("PUT .?op=CREATESNAPSHOT", 403, "not a snapshottable directory"),
		do("PUT .?op=ALLOWSNAPSHOT&user.name=root", 200),
		do("PUT .?op=CREATESNAPSHOT&user.name=dave", 403, "AccessControlException"),
		do("PUT .?op=CREATESNAPSHOT&snapshotname=s1", 200, `={"Path":"/d/.snapshot/s1"}`),
		do("PUT .?op=CREATESNAPSHOT&snapshotname=s1", 403, "SnapshotException", "same name"),
		do("PUT .?op=CREATESNAPSHOT&snapshotname=a/b", 400, "snapshotname"),
		do("PUT ./f?op=CREATESNAPSHOT", 404, "Directory does not exist"),
		do("PUT ./f?op=RENAME&destination=./g", 200),
		do("PUT ./new?op=MKDIRS", 200),
		do("PUT .?op=CREATESNAPSHOT&snapshotname=s2&user.name=root", 200),
		do("GET ./.snapshot/s1/f?op=OPEN", 200, "=one"),
		do("GET ./.snapshot?op=LISTSTATUS", 200, `"pathSuffix":"s1"`, `"pathSuffix":"s2"`),
		do("GET ./.snapshot/s1?op=GETCONTENTSUMMARY", 200, `"fileCount":1`, `"directoryCount":1`),
		do("GET ./.snapshot/s1/f?op=CHECKACCESS&fsaction=-w-", 403),
		do("PUT ./.snapshot/s1/x?op=MKDIRS", 403, "SnapshotAccessControlException"),
		send("PUT ./.snapshot/s1/f?op=CREATE&overwrite=true", "two", 403),
		do("DELETE ./.snapshot/s1?op=DELETE&recursive=true", 403, "SnapshotAccessControlException"),
		do("DELETE .?op=DELETE&recursive=true&user.name=root", 403, "snapshots"),
		do("GET .?op=GETSNAPSHOTDIFF&oldsnapshotname=s1&snapshotname=s2", 200,
			`{"sourcePath":"","type":"MODIFY"}`, `{"sourcePath":"f","targetPath":"g","type":"RENAME"}`, `{"sourcePath":"new","type":"CREATE"}`),
		do("GET .?op=GETSNAPSHOTDIFF&oldsnapshotname=s2&snapshotname=", 200, `"diffList":[]`),
		do("GET .?op=GETSNAPSHOTDIFF&oldsnapshotname=s1&snapshotname=s3", 403, "with name s3"),
		do("GET .?op=GETSNAPSHOTDIFFLISTING&oldsnapshotname=s1&snapshotname=s2", 200,
			`"isReference":true,"sourcePath":"f","targetPath":"g"`, `"isReference":false,"sourcePath":"new"`, `!"dirId":0`),
		do("GET .?op=GETSNAPSHOTLIST", 200, `"fullPath":"/d/.snapshot/s2"`),
		do("GET /?op=GETSNAPSHOTTABLEDIRECTORYLIST", 200, `"pathSuffix":"d"`, `"parentFullPath":"/"`, `"snapshotNumber":2`),
		do("GET /?op=GETSNAPSHOTTABLEDIRECTORYLIST&user.name=dave", 200, `={"SnapshottableDirectoryList":[]}`),
		do("DELETE .?op=DELETESNAPSHOT&snapshotname=s2", 403, "AccessControlException"),
		do("PUT .?op=RENAMESNAPSHOT&oldsnapshotname=s1&snapshotname=s2", 403, "already exists"),
		do("PUT .?op=RENAMESNAPSHOT&oldsnapshotname=s1&snapshotname=s0", 200),
		do("DELETE .?op=DELETESNAPSHOT", 400, "Required param"),
		do("DELETE .?op=DELETESNAPSHOT&snapshotname=s1", 403, "does not exist"),
		do("DELETE .?op=DELETESNAPSHOT&snapshotname=s0", 200),
	)
	g.ask("PUT /d?op=CREATESNAPSHOT", "", "X-Key", "read-only").want(t, "a read-only key", 403, "read-only")
}
