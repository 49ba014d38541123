// Hello writes the file /hello. It is the first program of docs/guide/sdk.md, and its tests run the
// other code on that page:
//
//	go run ./examples/hello 127.0.0.1:7400
package main

import (
	"context"
	"log"
	"os"

	"dfs/client"
)

func main() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.Config{Masters: os.Args[1:]})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := c.WriteFile(ctx, "/hello", []byte("hello, world\n"), 0o644); err != nil {
		log.Fatal(err)
	}
}
