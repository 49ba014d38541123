package webhdfs

import (
	"testing"

	"dfs/internal/dfs"
)

func TestQuotas(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Mkdir(t.Context(), "/q", 0o777))
	must(t, g.root.Chmod(t.Context(), "/q", 0o777))
	const set = "PUT .?op=SETQUOTA&user.name=root"
	g.play(t, "/q",
		do("PUT .?op=SETQUOTA&namespacequota=9", 403, "AccessControlException", "Superuser"),
		do(set+"&namespacequota=0", 400, "at least 1"),
		do(set+"&storagespacequota=-2", 400, "storagespacequota"),
		do(set+"&namespacequota=2&storagespacequota=30", 200),
		send("PUT ./f?op=CREATE", "eleven long", 403, "DSQuotaExceededException", `"The DiskSpace quota of /q is exceeded: quota = 30 B`),
		send("PUT ./f?op=CREATE", "12345", 201),
		send("POST ./f?op=APPEND", "678901", 403, "DSQuotaExceededException"),
		do("PUT ./d?op=MKDIRS", 403, "NSQuotaExceededException", `of directory /q is exceeded: quota=2 file count=3"`),
		do("PUT ./f?op=SETQUOTA&user.name=root&namespacequota=2", 404, "Directory does not exist"),
		do("GET .?op=GETQUOTAUSAGE", 200, `"fileAndDirectoryCount":2`, `"quota":2`, `"spaceConsumed":15`, `"spaceQuota":30`),
		do(set+"&namespacequota=-1&storagespacequota=9223372036854775807", 200),
	)
	must(t, g.root.Link(t.Context(), "/q/f", "/q/g"))
	g.play(t, "/q", do("GET .?op=GETCONTENTSUMMARY", 200, `"fileCount":1`, `"quota":-1`, `"spaceConsumed":15`, `"spaceQuota":30`))
}

// Totals beyond 63 bits used to be too small, or negative.
func TestTotalsOfHugeFiles(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Mkdir(t.Context(), "/d", 0o755))
	for _, name := range "123456" {
		must(t, g.root.WriteFile(t.Context(), "/d/"+string(name), nil, 0o644))
		must(t, g.root.Truncate(t.Context(), "/d/"+string(name), dfs.MaxFileLength))
	}
	const tooLarge = "8 EiB or more"
	g.play(t, "/d",
		do("GET .?op=GETCONTENTSUMMARY", 400, tooLarge), do("GET .?op=GETQUOTAUSAGE", 400, tooLarge),
		do("PUT .?op=SETQUOTA&user.name=root&namespacequota=99", 200), do("GET .?op=GETQUOTAUSAGE", 400, tooLarge),
		do("PUT ./1?op=SETREPLICATION&user.name=root&replication=16", 200), do("GET ./1?op=GETCONTENTSUMMARY", 400, tooLarge),
	)
}
