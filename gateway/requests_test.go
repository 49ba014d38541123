package gateway

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"

	"dfs/client"
)

// TestRequests has the cases that need the routes of a whole gateway.
func TestRequests(t *testing.T) {
	t.Parallel()
	r := newRig(t, false)
	for name, test := range map[string]func(*rig){
		"headers on every route": testHeadersOnEveryRoute,
		"malformed parameters":   testMalformedParameters,
		"an ended key says so":   testRevokedKeyError,
		"compare and swap":       testCompareAndSwap,
	} {
		t.Run(name, func(t *testing.T) { test(r.in(t)) })
	}
}

// No route may ignore a header that changes the meaning of the request.
func testHeadersOnEveryRoute(r *rig) {
	r.must(r.admin.WriteFile(r.Context(), "/plain", []byte("0123456789"), 0o644))
	for _, row := range r.g.routes {
		if row.audience == program { // Package webhdfs tests its operations.
			continue
		}
		path := strings.Replace(row.pattern, "*", "plain", 1)
		if row.pattern == "/static/*" {
			path = "/static/style.css"
		}
		for _, c := range []struct {
			name, value   string
			file, another int
		}{
			{"If-Match", `"other"`, 412, 400},
			{"Range", "bytes=1-2", 206, 400},
			{"Content-Range", "bytes 1-2/3", 400, 400},
			{"Content-MD5", "1B2M2Y8AsgTpgAmY7PhCfg==", 400, 400},
			{"Content-Encoding", "gzip", 415, 415},
		} {
			want := c.another
			if row.pattern == "/static/*" || row.pattern == "/download/*" {
				want = c.file
			}
			if a := r.want(want, row.method, path, header(c.name, c.value)); want == 400 && !strings.Contains(a.text, c.name) {
				r.Errorf("%s %s does not name %s: %.300s", row.method, path, c.name, a.text)
			}
		}
	}
}

func testMalformedParameters(r *rig) {
	for _, params := range []string{"user.name=bad%20name", "User.Name=a;b", "user.name=%zz", "user.name=ann&delegation=%"} {
		if a := r.want(http.StatusBadRequest, "GET", "/webhdfs/v1/?op=LISTSTATUS&"+params); !strings.Contains(a.text, "IllegalArgumentException") {
			r.Errorf("%s: %s", params, a.text)
		}
	}
	r.want(http.StatusUnauthorized, "GET", "/webhdfs/v1/?op=LISTSTATUS&user.name=stranger@example.org")
}

// An upload whose key was removed failed with an i/o timeout.
func testRevokedKeyError(r *rig) {
	key := r.key(r.admin.As(client.Caller{UID: bob, GID: bob}), client.KeyOptions{})
	signed, answers := r.signIn(keyForm(key)), make(chan answer)
	method, address := write("/ended")
	for _, ask := range []func(with) answer{
		func(content with) answer { return r.ask(method, address, password(key), content) },
		func(content with) answer {
			return r.ask("POST", "/upload/", cookie(signed), content, header("Content-Type", "multipart/form-data; boundary=cut"))
		},
	} {
		from, to := io.Pipe()
		defer to.Close()
		go func() { answers <- ask(body(from)) }()
		_, err := io.WriteString(to, "--cut\r\nContent-Disposition: form-data; name=\"file\"; filename=\"ended\"\r\n\r\n"+strings.Repeat("x", 64<<10))
		r.must(err)
	}
	r.awaitTransfers(2)
	_, err := r.admin.AccessKeys().Revoke(r.Context(), key.ID)
	r.must(err)
	r.confirm()
	for range 2 {
		if a := <-answers; a.StatusCode != http.StatusForbidden || !strings.Contains(a.text, "has expired or was revoked") {
			r.Errorf("%s: %d %.2000s", a.Request.URL.Path, a.StatusCode, a.text)
		}
	}
}

// Writers on two gateways increment a counter with If-Match. No increment may be lost.
func testCompareAndSwap(r *rig) {
	const writers, increments = 4, 5
	other := r.in(r.T)
	other.serve(Config{Cluster: r.dialFrom(r.TempDir())})
	padding := strings.Repeat(" ", client.MaxSmallFile) // The file has a chunk.
	r.must(r.admin.WriteFile(r.Context(), "/counter", []byte("0"+padding), 0o666))
	r.must(r.admin.Chmod(r.Context(), "/counter", 0o666))
	get := func(via *rig) (n int, tag string) {
		a := via.want(http.StatusOK, "GET", "/webhdfs/v1/counter?op=OPEN&data=true")
		n, _ = strconv.Atoi(strings.TrimSpace(a.text))
		return n, a.Header.Get("ETag")
	}
	var all sync.WaitGroup
	for i := range writers {
		via := []*rig{r, other}[i%2]
		all.Go(func() {
			for done := 0; done < increments; {
				n, tag := get(via)
				a := via.ask("PUT", "/webhdfs/v1/counter?op=CREATE&overwrite=true&data=true", header("If-Match", tag),
					body(strings.NewReader(strconv.Itoa(n+1)+padding)))
				switch a.StatusCode {
				case http.StatusCreated:
					done++
				case http.StatusPreconditionFailed, http.StatusConflict:
				default:
					r.Errorf("%d %s", a.StatusCode, a.text)
					return
				}
			}
		})
	}
	all.Wait()
	if n, _ := get(r); n != writers*increments {
		r.Errorf("the counter is %d after %d increments", n, writers*increments)
	}
}
