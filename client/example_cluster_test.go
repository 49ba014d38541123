package client_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/testcluster"
)

// sure ends an example if err is not nil.
func sure[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// connect stands in for client.Dial. It returns a client that acts as root in a new in-process
// cluster, and a function that stops both.
func connect(ctx context.Context) (c *client.Client, end func()) {
	dir := sure(os.MkdirTemp("", "dfs-example-"))
	cluster := sure(testcluster.Start(ctx, testcluster.Config{Dir: dir}))
	c = sure(cluster.Client(ctx, "example"))
	return c.As(client.Caller{}), func() { sure(0, errors.Join(c.Close(), cluster.Close(), os.RemoveAll(dir))) }
}

func ExampleClient_As() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	fmt.Println(c.WriteFile(ctx, "/secret", []byte("of root"), 0o600))
	_, err := c.As(client.Caller{UID: 1000, GID: 1000}).ReadFile(ctx, "/secret")
	fmt.Println(errors.Is(err, fs.ErrPermission))
	// Output:
	// <nil>
	// true
}

func ExampleClient_PutFile() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	// Readers of /report see either the complete old file or the complete new one.
	fmt.Println(c.PutFile(ctx, "/report", strings.NewReader("all is well"), 0o644))
	fmt.Printf("%s\n", sure(c.ReadFile(ctx, "/report")))
	// Output:
	// <nil>
	// all is well
}

func ExampleClient_Checksum() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.WriteFile(ctx, "/digits", []byte("123456789"), 0o644))
	fmt.Printf("%08x\n", sure(c.Checksum(ctx, "/digits")))
	// Output: e3069283
}

func ExampleClient_Walk() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, errors.Join(c.MkdirAll(ctx, "/src/.git/objects", 0o755), c.MkdirAll(ctx, "/src/docs", 0o755)))
	sure(0, c.Walk(ctx, "/src", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Name() == ".git" {
			return fs.SkipDir
		}
		fmt.Println(path)
		return err
	}))
	// Output:
	// /src
	// /src/docs
}

func ExampleClient_Watch() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, errors.Join(c.Mkdir(ctx, "/inbox", 0o755), c.WriteFile(ctx, "/inbox/job", nil, 0o644)))
	for event, err := range c.Watch(ctx, "/inbox") {
		fmt.Println(sure(event, err).Kind, event.Name)
		if event.Kind == client.Removed {
			break
		}
		sure(0, c.Remove(ctx, "/inbox/"+event.Name))
	}
	// Output:
	// made job
	// removed job
}

// A table's next version is published by whichever writer comes first.
func ExampleClient_Commit() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	for _, writer := range []string{"first", "second"} {
		var b client.Batch
		b.If(client.Absent("/v1.json"))
		b.WriteFile("/v1.json", []byte(writer), 0o644)
		b.WriteFile("/current", []byte("v1 by "+writer), 0o644)
		fmt.Println(writer, "is too late:", errors.Is(c.Commit(ctx, &b), client.ErrConflict))
	}
	fmt.Printf("%s\n", sure(c.ReadFile(ctx, "/current")))
	// Output:
	// first is too late: false
	// second is too late: true
	// v1 by first
}

func ExampleClient_Update() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.WriteFile(ctx, "/visits", []byte("41"), 0o644))
	sure(0, c.Update(ctx, func(tx *client.Tx) error {
		text, err := tx.ReadFile("/visits")
		if err != nil {
			return err
		}
		n, err := strconv.Atoi(string(text))
		tx.WriteFile("/visits", []byte(strconv.Itoa(n+1)), 0o644)
		return err
	}))
	fmt.Printf("%s\n", sure(c.ReadFile(ctx, "/visits")))
	// Output: 42
}

func ExampleClient_Lock() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	lock, held, err := c.Lock(ctx, "/leader")
	sure(0, err)
	sure(lock.File().Write([]byte("no other client can write here")))

	var b client.Batch
	b.If(lock.Held()) // the batch fails if it arrives after the lock is lost
	b.Mkdir("/term-1", 0o755)
	fmt.Println(c.Commit(held, &b), lock.Unlock())
	// Output: <nil> <nil>
}

func ExampleClient_SetACL() {
	ctx := context.Background()
	c, end := connect(ctx)
	defer end()

	sure(0, c.WriteFile(ctx, "/plan", []byte("also for user 1000"), 0o600))
	entries := sure(c.Stat(ctx, "/plan")).Attr.ACLEntries()
	sure(0, c.SetACL(ctx, "/plan", append(entries, client.ACLEntry{Tag: client.ACLUser, ID: 1000, Perm: 4})))
	fmt.Printf("%s\n", sure(c.As(client.Caller{UID: 1000, GID: 1000}).ReadFile(ctx, "/plan")))
	// Output: also for user 1000
}
