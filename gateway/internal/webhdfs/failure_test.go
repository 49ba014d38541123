package webhdfs

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// sendShortBody sends a request whose body is shorter than announced. It reads the response after
// sending, and returns it when the handler has finished.
func (g *rig) sendShortBody(t *testing.T, method, target, body string) answer {
	conn, err := net.Dial("tcp", strings.TrimPrefix(g.url, "http://"))
	must(t, err)
	defer conn.Close()
	_, err = fmt.Fprintf(conn, "%s %s%s&data=true&user.name=ann HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", method, Prefix, target, len(body)+1, body)
	must(t, err)
	must(t, conn.(*net.TCPConn).CloseWrite())
	all, err := io.ReadAll(conn)
	must(t, err)
	return read(http.ReadResponse(bufio.NewReader(strings.NewReader(string(all))), nil))
}

func testCreateStops(t *testing.T, g *rig, dir string) {
	g.play(t, dir, send("PUT ./old?op=CREATE", "old", 201))
	for _, body := range []string{"small", noise(dfs.MiB+1, 2)} {
		g.sendShortBody(t, "PUT", dir+"/new?op=CREATE", body).want(t, "a short body", 400, "body is incomplete")
		g.sendShortBody(t, "PUT", dir+"/old?op=CREATE&overwrite=true", body).want(t, "a short body", 400, "body is incomplete")
	}
	g.sendShortBody(t, "PUT", dir+"/old?op=CREATE", strings.Repeat("more than sockets hold", dfs.MiB)).want(t, "a body in vain", 403, "already exists")
	u := g.begin(t, "PUT "+dir+"/old?op=CREATE&overwrite=true", "half", "X-Name", "cut")
	g.play(t, dir, do("GET ./old?op=OPEN", 200, "=old"))
	u.CloseWithError(io.ErrClosedPipe)
	<-g.left
	g.play(t, dir, do("GET ./old?op=OPEN", 200, "=old"), do("GET .?op=GETCONTENTSUMMARY", 200, `"fileCount":1`))
}

// Of two requests for the same name, one succeeds. A writer whose directory was removed does not
// re-create it.
func testCreateRaces(t *testing.T, g *rig, dir string) {
	slow := g.begin(t, "PUT "+dir+"/f?op=CREATE", "slow")
	aborted := g.begin(t, "PUT "+dir+"/attempt/part?op=CREATE", "part")
	g.play(t, dir, send("PUT ./f?op=CREATE", "quick", 201), do("DELETE ./attempt?op=DELETE&recursive=true", 200, yes))
	slow.end("").want(t, "the slower", 403, "FileAlreadyExistsException")
	aborted.end("").want(t, "the aborted", 404)
	g.play(t, dir, do("GET ./f?op=OPEN", 200, "=quick"), do("GET ./attempt?op=GETFILESTATUS", 404))
}

// A file goes into the directory in which it was begun, whatever has happened to its name.
func testCreateMoves(t *testing.T, g *rig, dir string) {
	moved := g.begin(t, "PUT "+dir+"/a/f?op=CREATE", "moved")
	orphan := g.begin(t, "PUT "+dir+"/c/f?op=CREATE", "orphan")
	g.play(t, dir, do("PUT ./a?op=RENAME&destination=./b", 200, yes), do("DELETE ./c?op=DELETE", 200, yes), do("PUT ./c?op=MKDIRS", 200, yes))
	moved.end("").want(t, "in a directory that was renamed", 201)
	orphan.end("").want(t, "in one that was made anew", 404)
	g.play(t, dir, do("GET ./b/f?op=OPEN", 200, "=moved"), do("GET ./c/f?op=GETFILESTATUS", 404))
}

// An APPEND that no reader will see must fail, and one that has begun must not invite a retry.
func testAppendToLostFile(t *testing.T, g *rig, dir string) {
	for _, meanwhile := range []step{do("DELETE ./f?op=DELETE", 200, yes), send("PUT ./f?op=CREATE&overwrite=true", "new", 201)} {
		g.play(t, dir, send("PUT ./f?op=CREATE", "old", 201))
		u := g.begin(t, "POST "+dir+"/f?op=APPEND", "more")
		g.play(t, dir, meanwhile)
		u.end("").want(t, "during "+meanwhile.line, 404, "deleted or replaced")
	}
	g.ask("POST "+dir+"/f?op=APPEND", "more", "X-Key", "unconfirmed").want(t, "without a master", 403, `"exception":"IOException"`, "had 3 bytes before")
}

// Received bytes are written before the lock is released, so no piece is applied after the next
// APPEND.
func testAppendStops(t *testing.T, g *rig, dir string) {
	body := noise(dfs.MiB+5000, 3)
	g.play(t, dir, send("PUT ./f?op=CREATE", "old", 201))
	g.sendShortBody(t, "POST", dir+"/f?op=APPEND", body).want(t, "a short body", 400, "had 3 bytes before")
	g.play(t, dir, send("POST ./f?op=APPEND", "next", 200), do("GET ./f?op=OPEN", 200, "=old"+body+"next"))
}

func testAppendRaces(t *testing.T, g *rig, dir string) {
	g.play(t, dir, send("PUT ./f?op=CREATE", "", 201), send("PUT ./g?op=CREATE", "", 201))
	first := g.begin(t, "POST "+dir+"/f?op=APPEND", "one, ")
	truncated := make(chan answer)
	go func() { truncated <- g.ask("POST "+dir+"/f?op=TRUNCATE&newlength=0", "") }()
	g.play(t, dir, send("POST ./f?op=APPEND", "no", 403, "AlreadyBeingCreatedException"))
	(<-truncated).want(t, "TRUNCATE", 403, "AlreadyBeingCreatedException")
	first.end("two").want(t, "the first", 200)
	g.play(t, dir, send("POST ./f?op=APPEND", ", three", 200), do("GET ./f?op=OPEN", 200, "=one, two, three"))

	// A program that takes no lock loses no data, and the client is told about it.
	u := g.begin(t, "POST "+dir+"/g?op=APPEND", "aa")
	f, err := g.root.OpenFile(t.Context(), dir+"/g", os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	_, err = f.WriteString("b")
	must(t, err)
	must(t, f.Close())
	u.end("aa").want(t, "beside a writer without a lock", 403, "Another program")
	g.play(t, dir, do("GET ./g?op=GETFILESTATUS", 200, `"length":5`), do("GET ./g?op=OPEN", 200, "b"))
}

// While the master is unavailable each request reports that, and transfers resume when it is back.
func TestMasterAway(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Chmod(t.Context(), "/", 0o777))
	content := noise(2*dfs.MiB, 4)
	g.play(t, "/d", send("PUT ./log?op=CREATE", "old", 201))
	created := g.begin(t, "PUT /d/new?op=CREATE", content[:dfs.MiB+1])
	appended := g.begin(t, "POST /d/log?op=APPEND", ", first")
	must(t, g.cluster.KillMaster(t.Context()))
	for _, line := range []string{
		"GET /d?op=GETFILESTATUS", "GET /d?op=LISTSTATUS", "GET /d?op=GETCONTENTSUMMARY", "GET /d/log?op=OPEN", "PUT /d/f?op=CREATE",
		"POST /d/log?op=APPEND&data=true", "PUT /d?op=RENAME&destination=/e", "DELETE /d/none?op=DELETE",
	} {
		g.ask(line, "", "X-Patience", "50ms").want(t, line, 503, "org.apache.hadoop.ipc.RetriableException", "masters")
	}
	must(t, g.cluster.StartMaster(t.Context()))
	created.end(content[dfs.MiB+1:]).want(t, "CREATE", 201)
	appended.end(", last").want(t, "APPEND", 200)
	g.play(t, "/d", do("GET ./new?op=OPEN", 200, "="+content), do("GET ./log?op=OPEN", 200, "=old, first, last"))
}

// Only requests that report the length of a file being written need its chunkservers.
func TestChunkserversAway(t *testing.T) {
	suite.Long(t)
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Mkdir(t.Context(), "/d", 0o755))
	f, err := g.root.Create(t.Context(), "/d/f", 0o644)
	must(t, err)
	_, err = f.WriteString(noise(100*dfs.KiB, 6))
	must(t, err)
	must(t, g.root.WriteFile(t.Context(), "/other", nil, 0o644))
	for i := range g.disks {
		must(t, g.cluster.KillChunkserver(t.Context(), i))
	}
	var all sync.WaitGroup
	for _, s := range []step{
		do("GET /d/f?op=GETACLSTATUS", 200), do("GET /d/f?op=CHECKACCESS&fsaction=r--", 200), do("PUT /d/f?op=REMOVEACL", 200),
		do("PUT /d/f?op=CREATE", 403, "already exists"), do("PUT /other?op=RENAME&destination=/d/f", 200, no),
		do("GET /d?op=LISTSTATUS", 503), do("GET /d?op=LISTSTATUS_BATCH", 503), do("GET /d?op=GETCONTENTSUMMARY", 200, `"fileCount":1`),
	} {
		patience := map[bool]string{true: "3s"}[s.status == 503]
		all.Go(func() {
			g.ask(s.line+"&user.name=root", "", "X-Patience", patience).want(t, s.line, s.status, s.has...)
		})
	}
	all.Wait()
	ended, end := context.WithCancel(t.Context())
	end()
	_ = f.WithContext(ended).Close() // it would wait for the chunkservers
}

// An APPEND that waited for a chunkserver kept its slot, even after its client had given up.
func TestStuckAppendWaitsWithoutASlot(t *testing.T) {
	suite.Long(t)
	t.Parallel()
	g := newRig(t, func(c *client.Config) { c.OpTimeout = 10 * time.Second })
	must(t, g.root.Chmod(t.Context(), "/", 0o777))
	content := noise(100*dfs.KiB, 7)
	g.play(t, "/d", send("PUT ./log?op=CREATE", content, 201))
	for i := range g.disks {
		must(t, g.cluster.KillChunkserver(t.Context(), i))
	}
	other := g.begin(t, "PUT /d/new?op=CREATE", "first")
	g.ask("POST /d/log?op=APPEND", "more", "X-Patience", "2s").want(t, "an APPEND that may be repeated", 503)
	for i := range g.disks {
		must(t, g.cluster.StartChunkserver(t.Context(), i))
	}
	other.end(", last").want(t, "CREATE", 201)
	g.play(t, "/d", do("GET ./log?op=OPEN", 200, "="+content))
}

// Acknowledged writes survive a power failure of all chunkservers.
func TestPowerFailure(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.Chmod(t.Context(), "/", 0o777))
	content := noise(100*dfs.KiB, 5)
	g.play(t, "/d", send("PUT ./log?op=CREATE", content, 201), send("POST ./log?op=APPEND", content, 200), send("PUT ./new?op=CREATE", content, 201))
	for i := range g.disks {
		must(t, g.cluster.KillChunkserver(t.Context(), i))
	}
	for i := range g.disks {
		g.disks[i] = g.disks[i].CrashKeepNothing()
		must(t, g.cluster.StartChunkserver(t.Context(), i))
	}
	for path, want := range map[string]string{"/d/new": content, "/d/log": content + content} {
		if got, err := g.root.ReadFile(t.Context(), path); string(got) != want {
			t.Errorf("the %d bytes of %s are not the %d that were written: %v", len(got), path, len(want), err)
		}
	}
}
