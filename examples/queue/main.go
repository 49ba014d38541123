// Queue passes messages from any number of producers to any number of consumers, each once and in
// one order:
//
//	go run ./examples/queue -masters 127.0.0.1:7400 /jobs "resize 17.png"   # puts one in
//	go run ./examples/queue -masters 127.0.0.1:7400 /jobs                   # takes some out
//
// The messages are records in a log, and a small file holds the consumed offset. A consumer takes a
// lock, and advances the offset in the same batch as the effects of the messages, on the condition
// that it still holds the lock. So each message takes effect once, even if a consumer dies or
// hangs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path"
	"strings"

	"dfs/client"
)

// queue is a directory with the files "log", "offset" and "lock". It is safe for concurrent use.
type queue struct {
	c   *client.Client
	dir string
	log *client.File
}

func open(ctx context.Context, c *client.Client, dir string) (*queue, error) {
	if err := c.MkdirAll(ctx, dir, 0o777); err != nil {
		return nil, err
	}
	f, err := c.OpenFile(ctx, path.Join(dir, "log"), os.O_RDWR|os.O_CREATE, 0o666)
	return &queue{c, dir, f}, err
}

// put adds a message exactly once if it returns nil, and at most once otherwise.
func (q *queue) put(ctx context.Context, message string) error {
	_, err := q.log.AppendRecord(ctx, []byte(message))
	return err
}

// take passes up to most messages to consume, and returns their number. The changes that consume
// adds to the batch take effect if and only if the messages count as consumed.
func (q *queue) take(ctx context.Context, most int, consume func(b *client.Batch, message string)) (n int, err error) {
	l, ctx, err := q.c.Lock(ctx, path.Join(q.dir, "lock"))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, l.Unlock()) }()

	var from int64
	offset := path.Join(q.dir, "offset")
	text, err := q.c.ReadFile(ctx, offset)
	if err == nil {
		_, err = fmt.Sscan(string(text), &from)
	}
	if err != nil && !errors.Is(err, client.ErrNotExist) {
		return 0, err
	}
	var b client.Batch
	next, err := q.log.ReadRecords(ctx, from, func(_ int64, data []byte) error {
		if n == most {
			return fs.SkipAll
		}
		n++
		consume(&b, string(data))
		return nil
	})
	if err != nil && !errors.Is(err, fs.SkipAll) || n == 0 {
		return 0, err
	}
	if err := q.log.Sync(ctx); err != nil { // the records must be durable before the offset that follows them
		return 0, err
	}
	b.If(l.Held())
	b.WriteFile(offset, fmt.Appendln(nil, next), 0o666)
	if err := q.c.Commit(ctx, &b); err != nil {
		return 0, err
	}
	_ = q.log.Zero(ctx, from, next-from) // frees the space; a failure only leaves it allocated
	return n, nil
}

func main() {
	masters := flag.String("masters", "127.0.0.1:7400", "comma-separated addresses of the masters")
	if flag.Parse(); flag.NArg() != 1 && flag.NArg() != 2 {
		log.Fatal("usage: queue [-masters ADDRESSES] DIR [MESSAGE]")
	}
	if err := run(context.Background(), *masters, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, masters string, args []string) (err error) {
	c, err := client.Dial(ctx, client.Config{Masters: strings.Split(masters, ",")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	q, err := open(ctx, c, args[0])
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.log.Close()) }()
	if len(args) == 2 {
		return q.put(ctx, args[1])
	}
	_, err = q.take(ctx, 100, func(_ *client.Batch, message string) { fmt.Printf("%q\n", message) })
	return err
}
