// Lock hands out numbers, each once, to programs on any number of machines:
//
//	go run ./examples/lock -masters 127.0.0.1:7400 /tickets ann
//
// The file has a line for each number. A program counts the lines and appends one, which is correct
// only if no other program does so at the same time. A guarded lock ensures that. Even if the
// holder freezes in between, loses the lock and then resumes, the cluster refuses its write.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"strings"

	"dfs/client"
)

// lineBytes is the length of each line.
const lineBytes = 64

// draw returns the next number, from 0, and records its recipient. think stands for work under the
// lock; its context ends when the lock may have been lost. After an error the number may still have
// been recorded, in which case no other caller gets it.
func draw(ctx context.Context, c *client.Client, path, who string, think func(context.Context)) (number int64, err error) {
	l, ctx, err := c.Lock(ctx, path)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, l.Unlock()) }()

	f := l.File().WithContext(ctx)
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	number = info.Size() / lineBytes

	think(ctx)

	line := fmt.Sprintf("%-*.*s\n", lineBytes-1, lineBytes-1, fmt.Sprint(number, " ", who))
	if _, err := f.WriteAt([]byte(line), number*lineBytes); err != nil {
		return 0, err
	}
	return number, f.Sync(ctx)
}

func main() {
	masters := flag.String("masters", "127.0.0.1:7400", "comma-separated addresses of the masters")
	if flag.Parse(); flag.NArg() != 2 {
		log.Fatal("usage: lock [-masters ADDRESSES] FILE NAME")
	}
	if err := run(context.Background(), *masters, flag.Arg(0), flag.Arg(1)); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, masters, path, who string) (err error) {
	c, err := client.Dial(ctx, client.Config{Masters: strings.Split(masters, ",")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	number, err := draw(ctx, c, path, who, func(context.Context) {})
	if err == nil {
		fmt.Println(number)
	}
	return err
}
