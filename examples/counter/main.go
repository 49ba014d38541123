// Counter adds to a number that programs on any number of machines share, and prints it:
//
//	go run ./examples/counter -masters 127.0.0.1:7400 /visits 1
//
// Each addition is a record in a log, which the cluster appends exactly once. A writer never waits
// for a lock or retries after a conflict. A small file holds the sum up to some offset in the log,
// so that a reader need not begin at the start.
package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path"
	"strconv"
	"strings"

	"dfs/client"
)

// storeAfter is the number of new records after which a reader stores the sum.
const storeAfter = 100

// counter is a directory with the files "log" and "sum". It is safe for concurrent use.
type counter struct {
	c   *client.Client
	log *client.File
	sum string
}

func open(ctx context.Context, c *client.Client, dir string) (*counter, error) {
	if err := c.MkdirAll(ctx, dir, 0o777); err != nil {
		return nil, err
	}
	f, err := c.OpenFile(ctx, path.Join(dir, "log"), os.O_RDWR|os.O_CREATE, 0o666)
	return &counter{c, f, path.Join(dir, "sum")}, err
}

// add adds n exactly once if it returns nil, and at most once otherwise.
func (k *counter) add(ctx context.Context, n int64) error {
	_, err := k.log.AppendRecord(ctx, binary.LittleEndian.AppendUint64(nil, uint64(n)))
	return err
}

// value returns a sum that includes every addition completed before the call, and maybe later ones.
func (k *counter) value(ctx context.Context) (sum int64, err error) {
	var off int64
	stored, err := k.c.ReadFile(ctx, k.sum)
	if err == nil {
		_, err = fmt.Sscan(string(stored), &sum, &off)
	}
	if err != nil && !errors.Is(err, client.ErrNotExist) {
		return 0, err
	}
	records := 0
	off, err = k.log.ReadRecords(ctx, off, func(_ int64, data []byte) error {
		sum += int64(binary.LittleEndian.Uint64(data))
		records++
		return nil
	})
	if err != nil || records < storeAfter {
		return sum, err
	}
	// Sync first: the records that the sum covers must survive a power loss if the sum does. If two
	// readers store a sum concurrently, either one is correct.
	if err := k.log.Sync(ctx); err != nil {
		return 0, err
	}
	return sum, k.c.PutFile(ctx, k.sum, strings.NewReader(fmt.Sprintln(sum, off)), 0o666)
}

func main() {
	masters := flag.String("masters", "127.0.0.1:7400", "comma-separated addresses of the masters")
	flag.Parse()
	n, err := strconv.ParseInt(flag.Arg(1), 10, 64)
	if flag.NArg() != 2 || err != nil {
		log.Fatal("usage: counter [-masters ADDRESSES] DIR NUMBER")
	}
	if err := run(context.Background(), *masters, flag.Arg(0), n); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, masters, dir string, n int64) (err error) {
	c, err := client.Dial(ctx, client.Config{Masters: strings.Split(masters, ",")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	k, err := open(ctx, c, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, k.log.Close()) }()
	if err := k.add(ctx, n); err != nil {
		return err
	}
	sum, err := k.value(ctx)
	if err == nil {
		fmt.Println(sum)
	}
	return err
}
