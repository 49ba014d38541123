package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/suite"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// must panics if err is not nil, because an example has no testing.T.
func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func readText(name string) string { return string(must(os.ReadFile(name))) }

// submatches returns the first group of every match.
func submatches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	return found
}

// TestGuideShowsTheCode requires the Go blocks of the SDK guide to be main.go and the functions of
// snippets_test.go, in that order.
func TestGuideShowsTheCode(t *testing.T) {
	want := slices.Concat(
		submatches(`(?ms)^(package main\n.*)`, readText("main.go")),
		submatches(`(?ms)^(func .*?^}\n)`, readText("snippets_test.go")))
	got := submatches("(?ms)^```go\n(.*?)^```$", readText("../../docs/guide/sdk.md"))
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("Go block %d of docs/guide/sdk.md is\n%s\nbut its source is\n%s", i+1, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Errorf("docs/guide/sdk.md has %d Go blocks, want %d", len(got), len(want))
	}
}

// TestReferenceListsTheErrors requires the error reference to name exactly the errors that package
// client exports.
func TestReferenceListsTheErrors(t *testing.T) {
	want := submatches(`(?m)^\t(Err\w+) += `, readText("../../client/errors.go"))
	got := submatches("`(Err\\w+)`", readText("../../docs/reference/errors.md"))
	slices.Sort(want)
	slices.Sort(got)
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("docs/reference/errors.md names\n%v\nbut package client exports\n%v", got, want)
	}
}

// start starts a cluster, and returns it with a function that stops it.
func start(cfg testcluster.Config) (*testcluster.Cluster, func()) {
	cfg.Dir, cfg.Chunkservers = must(os.MkdirTemp("", "dfs-guide-")), 3
	cluster := must(testcluster.Start(context.Background(), cfg))
	return cluster, func() { check(errors.Join(cluster.Close(), os.RemoveAll(cfg.Dir))) }
}

func Example_hello() {
	ctx := context.Background()
	cluster, stop := start(testcluster.Config{Real: true})
	defer stop()
	c := must(cluster.Client(ctx, "reader"))
	defer c.Close()
	check(c.As(client.Caller{}).Chmod(ctx, "/", 0o777))

	defer func(args []string) { os.Args = args }(os.Args)
	os.Args = append([]string{"hello"}, cluster.Masters()...)
	main()
	fmt.Printf("%s", must(c.ReadFile(ctx, "/hello")))
	// Output: hello, world
}

func Example_connectWithTLS() {
	ctx := context.Background()
	cluster, stop := start(testcluster.Config{Real: true, Certificates: true})
	defer stop()

	c := must(connect(ctx, cluster.Masters(), must(cluster.Login(auth.Client, "service", auth.AllButRoot()))))
	defer c.Close()
	fmt.Println(c.Member(), must(c.Stat(ctx, "/")).IsDir())
	_, err := connect(ctx, cluster.Masters(), "")
	fmt.Println("without a login:", errors.Is(err, client.ErrNoAccess))
	// Output:
	// client/service true
	// without a login: true
}

func Example_snippets() {
	ctx := context.Background()
	cluster, stop := start(testcluster.Config{})
	defer stop()
	owner := must(cluster.Client(ctx, "guide"))
	defer owner.Close()
	c := owner.As(client.Caller{})
	show := func(path string) { fmt.Printf("%s: %q\n", path, must(readOptional(ctx, c, path))) }

	var copied strings.Builder
	large := strings.Repeat("0123456789", 200_000)
	check(upload(ctx, c, "/large", strings.NewReader(large)))
	check(download(ctx, c, "/large", &copied))
	fmt.Println("copied:", copied.String() == large)

	show("/model.bin")
	check(publish(ctx, c, strings.NewReader("weights")))
	show("/model.bin")

	check(release(ctx, c, "v1", []byte("first")))
	fmt.Println("conflict:", errors.Is(release(ctx, c, "v1", []byte("second")), client.ErrConflict))
	show("/v1")
	show("/current")

	check(c.WriteFile(ctx, "/visits", []byte("41"), 0o644))
	check(increment(ctx, c, "/visits"))
	show("/visits")

	check(announce(ctx, c, "node1:8080"))
	show("/service.address")

	check(logEvent(ctx, c, "started"))
	events := must(c.Open(ctx, "/events"))
	defer events.Close()
	next := must(printEvents(ctx, events, 0))
	check(logEvent(ctx, c, "stopped"))
	must(printEvents(ctx, events, next))

	check(errors.Join(c.Mkdir(ctx, "/inbox", 0o755), c.WriteFile(ctx, "/inbox/old", nil, 0o644)))
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	err := watchInbox(watching, c, func(name string) {
		fmt.Println("job:", name)
		if name == "new" {
			cancel()
			return
		}
		check(c.WriteFile(ctx, "/inbox/new", nil, 0o644))
	})
	fmt.Println("canceled:", errors.Is(err, context.Canceled))

	check(errors.Join(c.Mkdir(ctx, "/db", 0o755), c.WriteFile(ctx, "/db/schema", []byte("1"), 0o644)))
	fmt.Println(migrate(ctx, c, func() error {
		return errors.Join(c.WriteFile(ctx, "/db/schema", []byte("2"), 0o644), io.ErrUnexpectedEOF)
	}))
	show("/db/schema")

	server := must(c.Admin().ClusterReport(ctx)).Servers[0].Server // one of only three
	fmt.Println("refused:", errors.Is(drain(ctx, c, server, true), client.ErrRefused))
	// Output:
	// copied: true
	// /model.bin: ""
	// /model.bin: "weights"
	// conflict: true
	// /v1: "first"
	// /current: "v1"
	// /visits: "42"
	// /service.address: "node1:8080"
	// started
	// stopped
	// job: old
	// job: new
	// canceled: true
	// unexpected EOF
	// /db/schema: "1"
	// refused: true
}
