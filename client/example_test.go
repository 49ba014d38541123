package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"dfs/client"
)

// Example writes a file, reads it back, and lists its directory.
func Example() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.Config{Masters: []string{"127.0.0.1:7400"}})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = c.Close() }()

	if err := c.MkdirAll(ctx, "/home/me", 0o755); err != nil {
		log.Fatal(err)
	}
	f, err := c.Create(ctx, "/home/me/hello", 0o644)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := io.WriteString(f, "hello, world\n"); err != nil {
		log.Fatal(err)
	}
	if err := f.Sync(ctx); err != nil { // on stable storage on every replica
		log.Fatal(err)
	}
	if err := f.Close(); err != nil {
		log.Fatal(err)
	}

	data, err := c.ReadFile(ctx, "/home/me/hello")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s", data)
	entries, err := c.ReadDir(ctx, "/home/me")
	if err != nil {
		log.Fatal(err)
	}
	for _, e := range entries {
		fmt.Println(e)
	}
}

// ExampleFile_Buffered copies a stream at full speed: acknowledgements are waited for at the end.
func ExampleFile_Buffered() {
	ctx := context.Background()
	copyIn := func(c *client.Client, src io.Reader, path string) error {
		f, err := c.Create(ctx, path, 0o644)
		if err != nil {
			return err
		}
		w := f.Buffered()
		if _, err := w.ReadFrom(src); err != nil {
			_ = f.Close() // report the first error
			return err
		}
		if err := w.Sync(ctx); err != nil {
			_ = f.Close()
			return err
		}
		return f.Close()
	}
	_ = copyIn
}

// ExampleFile_TryLock lets only one of several programs do a job. It tests the error with
// errors.Is, because the text is meant for people.
func ExampleFile_TryLock() {
	ctx := context.Background()
	alone := func(c *client.Client, path string, job func() error) error {
		f, err := c.OpenFile(ctx, path, os.O_RDWR|os.O_CREATE, 0o644)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }() // which unlocks it
		switch _, err := f.TryLock(ctx, client.ExclusiveLock); {
		case errors.Is(err, client.ErrWouldBlock):
			return nil // another program does the job
		case err != nil:
			return err
		}
		return job()
	}
	_ = alone
}
