package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"testing"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/suite"
)

// TestOpenFilesOfOthers: an open handle to another user's file stays valid whatever happens to the
// file's mode, name and directory. A user with only write permission can write.
func TestOpenFilesOfOthers(t *testing.T) {
	suite.Long(t)
	for _, c := range []struct {
		name   string
		mode   os.FileMode
		flag   int
		change func(ctx context.Context, bobs *client.Client) error
	}{
		{"closed to all", 0o666, os.O_RDWR, func(ctx context.Context, bobs *client.Client) error { return bobs.Chmod(ctx, "/d/f", 0o600) }},
		{"in a closed directory", 0o666, os.O_RDWR, func(ctx context.Context, bobs *client.Client) error { return bobs.Chmod(ctx, "/d", 0o700) }},
		{"with another name", 0o666, os.O_RDWR, func(ctx context.Context, bobs *client.Client) error {
			if err := bobs.Link(ctx, "/d/f", "/d/g"); err != nil {
				return err
			}
			return bobs.Remove(ctx, "/d/f")
		}},
		{"for writing only", 0o622, os.O_WRONLY, func(context.Context, *client.Client) error { return nil }},
	} {
		for _, size := range []int{100, 200_000} {
			t.Run(fmt.Sprint(c.name, " ", size), func(t *testing.T) {
				inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
					must := func(err error) {
						t.Helper()
						if err != nil {
							t.Error(err)
						}
					}
					as := func(name string, who client.Caller, host int) *client.Client {
						login, err := cl.Login(auth.Client, name, auth.Users{First: who.UID, Last: who.UID})
						must(err)
						made, err := client.Dial(ctx, client.Config{Masters: cl.Masters(), Network: cl.network(ClientHost(host)), LoginDir: login, Caller: &who})
						if err != nil {
							t.Fatal(err)
						}
						return made
					}
					anns, bobs := as("ann", ann, 5), as("bob", bob, 6)
					defer anns.Close()
					defer bobs.Close()
					must(bobs.Mkdir(ctx, "/d", 0o755))
					must(bobs.WriteFile(ctx, "/d/f", nil, 0o644))
					must(bobs.Chmod(ctx, "/d/f", c.mode))
					own, err := bobs.Open(ctx, "/d/f")
					must(err)
					f, err := anns.OpenFile(ctx, "/d/f", c.flag, 0)
					if err != nil {
						t.Fatal(err)
					}
					want := pattern(size, 1)
					_, err = f.WriteAt(want[:size/2], 0)
					must(err)
					must(c.change(ctx, bobs))
					_, err = f.WriteAt(want[size/2:], int64(size/2))
					must(err)
					must(f.Sync(ctx))
					must(f.Close())
					got := make([]byte, size)
					if n, err := own.ReadAt(got, 0); n != size || !bytes.Equal(got, want) {
						t.Errorf("read %d bytes of %d, %v", n, size, err)
					}
					must(own.Close())
				})
			})
		}
	}
}
