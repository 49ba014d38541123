package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"syscall"

	"dfs/client"
)

// together uses what programs need that work on the same files, and returns what is not as it
// should be.
func together(ctx context.Context, c *client.Client) error {
	data := bytes.Repeat([]byte("table"), 100_000)
	if err := errors.Join(c.Mkdir(ctx, "/t", 0o700), c.PutFile(ctx, "/t/data", bytes.NewReader(data), 0o644)); err != nil {
		return err
	}
	if sum, err := c.Checksum(ctx, "/t/data"); err != nil || sum != crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) {
		return fmt.Errorf("checksum %08x: %w", sum, err)
	}
	lock, held, err := c.Lock(ctx, "/t/lock")
	if err != nil {
		return err
	}
	var b client.Batch
	b.If(lock.Held(), client.Absent("/t/v1"))
	b.WriteFile("/t/v1", []byte("data"), 0o644)
	if first, again := c.Commit(held, &b), c.Commit(held, &b); first != nil || !errors.Is(again, client.ErrConflict) {
		return fmt.Errorf("a batch: %w, and again: %w", first, again)
	}
	err = c.Update(held, func(tx *client.Tx) error {
		text, err := tx.ReadFile("/t/v1")
		tx.WriteFile("/t/v2", text, 0o644)
		return err
	})
	if err = errors.Join(err, lock.Unlock(), c.SetFlags(ctx, "/t/v2", client.Immutable)); err != nil {
		return err
	}
	b = client.Batch{}
	b.Remove("/t/v2")
	if err := c.Commit(ctx, &b); !errors.Is(err, client.ErrNotPermitted) || !errors.Is(err, syscall.EPERM) {
		return fmt.Errorf("the removal of an immutable file: %w", err)
	}
	acl := []client.ACLEntry{{Tag: client.ACLOwner, Perm: 7}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther}, {Tag: client.ACLUser, ID: 9, Perm: 5}}
	if err := c.SetACL(ctx, "/t", acl); err != nil {
		return err
	}
	walked := 0
	err = c.As(client.Caller{UID: 9, GID: 9}).Walk(ctx, "/t", func(_ string, _ fs.DirEntry, err error) error {
		walked++
		return err
	})
	if err != nil || walked != 5 {
		return fmt.Errorf("a walk over %d: %w", walked, err)
	}
	for event, err := range c.Watch(ctx, "/t") {
		if err != nil || event.Kind == client.Made && event.Name == "v2" {
			return err
		}
	}
	return errors.New("the watch has ended")
}
