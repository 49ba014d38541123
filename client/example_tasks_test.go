package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"dfs/client"
)

// This file has an example for each everyday task.

// A small file takes one call. A larger one is created, written, synced and closed.
func ExampleClient_Create() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.WriteFile(ctx, "/small", []byte("hello"), 0o644))

	f := sure(c.Create(ctx, "/large", 0o644))
	n := sure(f.ReadFrom(strings.NewReader(strings.Repeat("hello", 100_000))))
	sure(0, f.Sync(ctx))      // the data now survives a power failure
	fmt.Println(n, f.Close()) // always check the error of Close after writing
	// Output: 500000 <nil>
}

// A BufferedWriter makes many small writes fast, because it waits for the replicas only at the end.
func ExampleFile_Buffered() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	f := sure(c.Create(ctx, "/numbers", 0o644))
	w := f.Buffered()
	for i := range 10_000 {
		sure(fmt.Fprintf(w, "%04d\n", i))
	}
	sure(0, errors.Join(w.Sync(ctx), f.Close()))
	fmt.Println(sure(c.Stat(ctx, "/numbers")).Size())
	// Output: 50000
}

// A file is read whole, at an offset, or as a stream.
func ExampleClient_Open() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.WriteFile(ctx, "/greeting", []byte("hello, world\n"), 0o644))
	fmt.Printf("%s", sure(c.ReadFile(ctx, "/greeting")))

	f := sure(c.Open(ctx, "/greeting"))
	defer f.Close()
	word := make([]byte, 5)
	sure(f.ReadAt(word, 7))
	fmt.Printf("%s\n", word)
	sure(io.Copy(os.Stdout, f.WithContext(ctx)))
	// Output:
	// hello, world
	// world
	// hello, world
}

// Append writes at the end of the file, even if other clients append too.
func ExampleFile_Append() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	for _, line := range []string{"started\n", "stopped\n"} {
		f := sure(c.OpenFile(ctx, "/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))
		fmt.Println("offset", sure(f.Append(ctx, []byte(line))))
		sure(0, f.Close())
	}
	fmt.Printf("%s", sure(c.ReadFile(ctx, "/log")))
	// Output:
	// offset 0
	// offset 8
	// started
	// stopped
}

func ExampleClient_ReadDir() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, errors.Join(c.MkdirAll(ctx, "/src/docs", 0o755), c.WriteFile(ctx, "/src/main.go", nil, 0o644)))
	for _, entry := range sure(c.ReadDir(ctx, "/src")) {
		fmt.Println(entry.Mode(), entry.Name())
	}
	// Output:
	// drwxr-xr-x docs
	// -rw-r--r-- main.go
}

func ExampleClient_Rename() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, errors.Join(c.Mkdir(ctx, "/drafts", 0o755), c.WriteFile(ctx, "/drafts/report", nil, 0o644)))
	sure(0, c.Rename(ctx, "/drafts", "/published"))
	fmt.Println(sure(c.Stat(ctx, "/published/report")).Name())
	// Output: report
}

// Remove takes a file or an empty directory, and RemoveAll a tree. Neither uses the trash.
func ExampleClient_Remove() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.MkdirAll(ctx, "/cache/old", 0o755))
	fmt.Println("not empty:", errors.Is(c.Remove(ctx, "/cache"), client.ErrNotEmpty))
	fmt.Println(c.RemoveAll(ctx, "/cache"))
	// Output:
	// not empty: true
	// <nil>
}

// Attributes and permissions are set as in package os. Attr has what fs.FileInfo lacks.
func ExampleClient_Stat() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.WriteFile(ctx, "/notes", []byte("buy milk"), 0o644))
	sure(0, c.Chown(ctx, "/notes", 1000, 100))
	sure(0, c.Chmod(ctx, "/notes", 0o640))
	sure(0, c.Chtimes(ctx, "/notes", time.Time{}, time.Date(2020, 1, 2, 0, 0, 0, 0, time.UTC)))
	sure(0, c.Setxattr(ctx, "/notes", "user.topic", []byte("shopping"), client.XattrSet))

	info := sure(c.Stat(ctx, "/notes"))
	fmt.Println(info.Mode(), info.Attr.UID, info.Attr.GID, info.Size(), info.ModTime().UTC().Format(time.DateOnly))
	fmt.Printf("%s\n", sure(c.Getxattr(ctx, "/notes", "user.topic")))
	// Output:
	// -rw-r----- 1000 100 8 2020-01-02
	// shopping
}

// An advisory lock lets only one of several programs do a job.
func ExampleFile_TryLock() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	first := sure(c.OpenFile(ctx, "/job.lock", os.O_RDWR|os.O_CREATE, 0o644))
	second := sure(c.OpenFile(ctx, "/job.lock", os.O_RDWR, 0))
	defer second.Close()

	sure(first.TryLock(ctx, client.ExclusiveLock))
	_, err := second.TryLock(ctx, client.ExclusiveLock)
	fmt.Println("taken:", errors.Is(err, client.ErrWouldBlock))

	sure(0, first.Close()) // which unlocks it
	_, err = second.TryLock(ctx, client.ExclusiveLock)
	fmt.Println(err)
	// Output:
	// taken: true
	// <nil>
}

// A snapshot is read through .snapshot, and Restore brings its files back.
func ExampleClient_CreateSnapshot() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, errors.Join(c.Mkdir(ctx, "/db", 0o755), c.WriteFile(ctx, "/db/schema", []byte("version 1"), 0o644)))
	sure(c.CreateSnapshot(ctx, "/db", "before"))
	sure(0, c.Remove(ctx, "/db/schema"))
	fmt.Printf("%s\n", sure(c.ReadFile(ctx, "/db/.snapshot/before/schema")))

	totals := sure(c.Restore(ctx, "/db/.snapshot/before", "/db", client.RestoreOptions{}))
	fmt.Println("restored:", totals.Files)
	sure(0, c.DeleteSnapshot(ctx, "/db", "before"))
	// Output:
	// version 1
	// restored: 1
}

// An administrator sets a quota, and any user sees the usage.
func ExampleClient_Summary() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.Mkdir(ctx, "/team", 0o755))
	sure(0, c.Admin().SetQuota(ctx, "/team", client.QuotaChange{Names: new(int64(2))}))
	sure(0, c.WriteFile(ctx, "/team/a", []byte("12345"), 0o644))
	fmt.Println("over quota:", errors.Is(c.WriteFile(ctx, "/team/b", nil, 0o644), client.ErrQuota))

	usage := sure(c.Summary(ctx, "/team"))
	fmt.Println(usage.Files, "file of", usage.Length, "bytes")
	fmt.Println(usage.Quota.Names, "of", usage.Quota.NameLimit, "names") // the directory itself counts
	// Output:
	// over quota: true
	// 1 file of 5 bytes
	// 2 of 2 names
}

// Errors are tested as those of package os are. Their text is meant for people.
func Example_errors() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	_, err := c.ReadFile(ctx, "/missing")
	fmt.Println(errors.Is(err, fs.ErrNotExist), os.IsNotExist(err))
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		fmt.Println(failed.Path)
	}
	// Output:
	// true true
	// /missing
}

// A dry run returns the plan of an order, or the leader's refusal, and changes nothing.
func ExampleAdmin() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	admin := c.Admin()
	server := sure(admin.ClusterReport(ctx)).Servers[0].Server

	plan := sure(admin.DrainChunkserver(ctx, server, client.DrainOptions{DryRun: true}))
	fmt.Println("replicas to move:", plan.Replicas)

	err := admin.RemoveChunkserver(ctx, server, client.RemoveChunkserverOptions{DryRun: true})
	if refused, ok := errors.AsType[*client.RefusedError](err); ok { // because the server is live
		fmt.Println("refused with a reason:", refused.Reason != "")
	}
	// Output:
	// replicas to move: 0
	// refused with a reason: true
}
