package webhdfs

import (
	"testing"

	"dfs/internal/trash"
)

func TestTrashInterval(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	for setting, minutes := range map[string]string{"0s": "0", "30s": "1", "24h": "1440"} {
		err := g.root.Admin().SetSettings(t.Context(), map[string]string{"trash_interval": setting})
		must(t, err)
		g.play(t, "", do("GET /?op=GETSERVERDEFAULTS", 200, `"trashInterval":`+minutes+","))
	}
}

// Hadoop's -expunge finds the trash by GETTRASHROOTS, and does nothing if that fails.
func TestTrashRoots(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	g.play(t, "", do("GET /?op=GETTRASHROOTS", 200, `={"Paths":[]}`), do("GET /?op=GETTRASHROOTS&allusers=true", 200, `={"Paths":[]}`))
	for _, dir := range []string{"/user/ann/.Trash", "/user/bob/.Trash", "/user/carl", "/user/private/.Trash"} {
		must(t, g.root.MkdirAll(t.Context(), dir, 0o755))
	}
	must(t, g.root.Chmod(t.Context(), "/user/private", 0o700))
	g.play(t, "",
		do("GET /?op=GETTRASHROOTS&allusers=false", 200, `"path":"/user/ann/.Trash"`, `"isdir":true`, `"permission":"755"`, `!bob`),
		do("GET /?op=GETTRASHROOTS&allusers=true", 200, `/user/ann/.Trash`, `/user/bob/.Trash`, `!carl`, `!private`),
		do("GET /?op=GETTRASHROOTS&allusers=true&user.name=root", 200, `/user/private/.Trash`),
		do("GET /?op=GETTRASHROOTS&allusers=some", 400, "allusers"),
	)
}

// Hadoop's client put a private file into a removed directory that others could read, and its
// `fs -rm -r '*'` deleted the trash.
func TestTrashKeepsFilesPrivate(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Mkdir(t.Context(), "/user", 0o777))
	must(t, g.root.Mkdir(t.Context(), "/data", 0o777))
	const current = "/user/ann/.Trash/Current"
	remove := func(dir, name string) {
		g.play(t, "",
			do("PUT "+current+dir+"?op=MKDIRS&permission=700", 200),
			do("PUT "+dir+"/"+name+"?op=RENAME&renameoptions=TO_TRASH&destination="+current+dir+"/"+name, 200))
	}
	g.play(t, "", do("PUT /data/x?op=MKDIRS&permission=755", 200))
	remove("/data", "x")
	g.play(t, "", do("PUT /data/x/pay?op=MKDIRS&permission=700", 200))
	remove("/data/x", "pay")
	g.play(t, "",
		do("GET /data/x/pay?op=GETFILESTATUS", 404),
		do("GET "+current+"/data/x?op=LISTSTATUS", 200, "!pay"),
		do("DELETE /user/ann/.Trash?op=DELETE&recursive=true", 403, "expunge"),
		do("DELETE "+current+"?op=DELETE&recursive=true", 200, "true"),
		do("DELETE /user/ann/.Trash?op=DELETE&recursive=true", 200, "true"),
	)
}

// The web UI took the directories that Hadoop's client creates for deleted ones.
func TestHadoopsTrashDirectoriesAreMarked(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Mkdir(t.Context(), "/user", 0o777))
	const current = "/user/ann/.Trash/Current"
	g.play(t, "", do("PUT "+current+"/a/b?op=MKDIRS&permission=700", 200), do("PUT /user/ann/gone?op=MKDIRS&permission=700", 200))
	must(t, g.root.Rename(t.Context(), "/user/ann/gone", current+"/gone"))
	g.play(t, "", do("PUT "+current+"/gone/c?op=MKDIRS&permission=700", 200))
	for dir, want := range map[string]string{"": "", "/a": "a", "/a/b": "b", "/gone": "", "/gone/c": "c"} {
		if got, err := g.root.Getxattr(t.Context(), current+dir, trash.Mark); string(got) != want {
			t.Errorf("Current%s has the mark %q (%v), want %q", dir, got, err, want)
		}
	}
}
