package main

// This file holds the functions that docs/guide/sdk.md shows, and nothing else.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"time"

	"dfs/client"
)

func connect(ctx context.Context, masters []string, loginDir string) (*client.Client, error) {
	return client.Dial(ctx, client.Config{
		Masters:   masters,
		LoginDir:  loginDir, // "" means ~/.config/dfs/login
		OpTimeout: 5 * time.Minute,
	})
}

func upload(ctx context.Context, c *client.Client, path string, src io.Reader) error {
	f, err := c.Create(ctx, path, 0o644)
	if err != nil {
		return err
	}
	if _, err = f.WithContext(ctx).ReadFrom(src); err == nil {
		err = f.Sync(ctx)
	}
	return errors.Join(err, f.Close())
}

func download(ctx context.Context, c *client.Client, path string, dst io.Writer) error {
	f, err := c.Open(ctx, path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(dst, f.WithContext(ctx))
	return err
}

func readOptional(ctx context.Context, c *client.Client, path string) ([]byte, error) {
	data, err := c.ReadFile(ctx, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return data, err
}

func publish(ctx context.Context, c *client.Client, model io.Reader) error {
	return c.PutFile(ctx, "/model.bin", model, 0o644)
}

func release(ctx context.Context, c *client.Client, name string, manifest []byte) error {
	var b client.Batch
	b.If(client.Absent("/" + name))
	b.WriteFile("/"+name, manifest, 0o644)
	b.WriteFile("/current", []byte(name), 0o644)
	return c.Commit(ctx, &b) // ErrConflict if the name exists
}

func increment(ctx context.Context, c *client.Client, path string) error {
	return c.Update(ctx, func(tx *client.Tx) error {
		text, err := tx.ReadFile(path)
		if err != nil {
			return err
		}
		n, err := strconv.Atoi(string(text))
		if err != nil {
			return err
		}
		tx.WriteFile(path, []byte(strconv.Itoa(n+1)), 0o644)
		return nil
	})
}

func announce(ctx context.Context, c *client.Client, address string) error {
	lock, held, err := c.Lock(ctx, "/service.lock")
	if err != nil {
		return err
	}
	var b client.Batch
	b.If(lock.Held())
	b.WriteFile("/service.address", []byte(address), 0o644)
	return errors.Join(c.Commit(held, &b), lock.Unlock())
}

func logEvent(ctx context.Context, c *client.Client, event string) error {
	f, err := c.OpenFile(ctx, "/events", os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.AppendRecord(ctx, []byte(event))
	return errors.Join(err, f.Close())
}

func printEvents(ctx context.Context, f *client.File, from int64) (next int64, err error) {
	return f.ReadRecords(ctx, from, func(_ int64, record []byte) error {
		_, err := fmt.Printf("%s\n", record)
		return err
	})
}

func watchInbox(ctx context.Context, c *client.Client, handle func(name string)) error {
	for event, err := range c.Watch(ctx, "/inbox") {
		if err != nil {
			return err
		}
		if event.Kind == client.Made {
			handle(event.Name)
		}
	}
	return nil
}

func migrate(ctx context.Context, c *client.Client, run func() error) error {
	if _, err := c.CreateSnapshot(ctx, "/db", "before"); err != nil {
		return err
	}
	if err := run(); err != nil {
		_, undo := c.Restore(ctx, "/db/.snapshot/before", "", client.RestoreOptions{Replace: true})
		return errors.Join(err, undo)
	}
	return c.DeleteSnapshot(ctx, "/db", "before")
}

func drain(ctx context.Context, c *client.Client, id client.ServerID, dryRun bool) error {
	plan, err := c.Admin().DrainChunkserver(ctx, id, client.DrainOptions{DryRun: dryRun})
	if errors.Is(err, client.ErrRefused) {
		return fmt.Errorf("chunkserver %s has to stay: %w", id, err)
	} else if err != nil {
		return err
	}
	fmt.Println("replicas to move:", plan.Replicas)
	return nil
}
