package webhdfs

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// request is a parsed WebHDFS request.
type request struct {
	*frontend.Principal
	d *FrontEnd
	w http.ResponseWriter
	r *http.Request

	op      string     // in upper case
	path    string     // in the cluster
	params  url.Values // by name in lower case, without empty values
	headers frontend.Headers
	// paramErr is the error of the first invalid parameter. An operation parses all its parameters
	// and then checks this field.
	paramErr   error
	file       *client.File // opened by the operation; closed after the response
	releaseDir func()       // ends the hold on the directory of file; may be nil
}

func (q *request) parse() (err error) {
	if q.params, err = frontend.ParseQuery(q.r.URL.RawQuery); err != nil {
		return illegalArgument.errorf("Cannot parse the query parameters: %v", err)
	}
	q.op = strings.ToUpper(q.params.Get("op"))
	if strings.Contains(strings.ToUpper(q.r.URL.RawPath), "%2F") {
		return invalidPath.errorf("Invalid path name %s: a name cannot contain a slash (%%2F)", q.r.URL.RawPath)
	}
	q.path, err = clusterPath(cmp.Or(strings.TrimPrefix(q.r.URL.Path, Prefix), "/"))
	return err
}

// headersParam is the query parameter in which the redirect of a change lists the preconditions and
// digests of its first step. A client that followed the redirect without them would lose their
// protection.
const headersParam = "requiredheaders"

// parseHeaders reads the headers that the operation supports, and refuses the others.
func (q *request) parseHeaders() (err error) {
	if q.headers, err = frontend.ParseHeaders(q.r, features(q.op)); err != nil {
		return err
	}
	for _, name := range q.params[headersParam] {
		if !slices.Contains(q.headers.Given, name) {
			return illegalArgument.errorf("The first step of this request had the header %.40s: send it with the data too", name)
		}
	}
	return nil
}

func (q *request) refuse(err error) {
	if q.paramErr == nil {
		q.paramErr = err
	}
}

// required returns a mandatory parameter.
func (q *request) required(name string) string {
	if !q.params.Has(name) {
		q.refuse(illegalArgument.errorf("Required param %s for op: %s is null or empty", name, q.op))
	}
	return q.params.Get(name)
}

func (q *request) boolean(name string, otherwise bool) bool {
	switch text := q.params.Get(name); strings.ToLower(text) {
	case "true":
		return true
	case "false":
		return false
	case "":
	default:
		q.refuse(invalid(name, "Failed to parse %q to Boolean.", text))
	}
	return otherwise
}

// number returns an integer parameter in the range [least, most].
func (q *request) number(name string, otherwise, least, most int64) int64 {
	text := q.params.Get(name)
	if text == "" || text == "null" {
		return otherwise
	}
	switch n, err := strconv.ParseInt(text, 10, 64); {
	case err != nil:
		q.refuse(invalid(name, "Failed to parse %q as a radix-10 long integer.", text))
	case n < least:
		q.refuse(invalid(name, "Invalid parameter range: %s = %d < %d", name, n, least))
	case n > most:
		q.refuse(invalid(name, "Invalid parameter range: %s = %d > %d", name, n, most))
	default:
		return n
	}
	return otherwise
}

// mode returns an octal parameter that holds permission bits and the sticky bit.
func (q *request) mode(name string, otherwise fs.FileMode) fs.FileMode {
	text := q.params.Get(name)
	if text == "" || text == "null" {
		return otherwise
	}
	switch n, err := strconv.ParseUint(text, 8, 15); {
	case err != nil:
		q.refuse(invalid(name, "Failed to parse %q as a radix-8 short integer.", text))
	case n > 0o1777:
		q.refuse(invalid(name, "Invalid parameter range: %s = %o > 1777", name, n))
	default:
		return client.FileMode(uint32(n)) & (fs.ModePerm | fs.ModeSticky)
	}
	return otherwise
}

// words returns a comma-separated parameter as a list in upper case. Each item must be in known.
func (q *request) words(name string, known ...string) (list []string) {
	for word := range strings.SplitSeq(strings.ToUpper(q.params.Get(name)), ",") {
		switch word = strings.TrimSpace(word); {
		case slices.Contains(known, word):
			list = append(list, word)
		case word != "":
			q.refuse(invalid(name, "%s is not one of %s", word, strings.Join(known, ", ")))
		}
	}
	return list
}

// object is a JSON object.
type object = map[string]any

func (q *request) reply(answer object) error {
	writeJSON(q.w, q.r, http.StatusOK, answer)
	return nil
}

func (q *request) replyBool(b bool) error { return q.reply(object{"boolean": b}) }

// done answers without a body, unless there is an error.
func (q *request) done(err error) error {
	if err == nil {
		q.replyEmpty(http.StatusOK)
	}
	return err
}

func (q *request) replyEmpty(status int) {
	q.w.Header().Set("Content-Type", "application/octet-stream")
	q.w.Header().Set("Content-Length", "0")
	q.w.WriteHeader(status)
}

// typeJSON sets the Content-Type to JSON, except for Hadoop. Hadoop's client assumes JSON if there
// is no type, and the build that ships with Spark lacks a class that it needs to parse one.
func typeJSON(w http.ResponseWriter, r *http.Request) {
	if w.Header().Set("Content-Type", "application/json"); isHadoop(r) {
		w.Header()["Content-Type"] = nil // also disables content sniffing
	}
}

func writeJSON(w http.ResponseWriter, r *http.Request, status int, answer object) {
	body, _ := json.Marshal(answer) // strings, numbers and lists cannot fail
	typeJSON(w, r)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // fails only if the client has disconnected
}

// firstStep reports whether a transfer has yet to be redirected.
func (q *request) firstStep() bool { return !strings.EqualFold(q.params.Get("data"), "true") }

// redirect sends the client to the same URL with data=true, as HttpFS does. It adds no credentials,
// because clients present the same ones in the second step.
func (q *request) redirect() error {
	inBody := q.boolean("noredirect", false)
	if q.paramErr != nil {
		return q.paramErr
	}
	params := maps.Clone(q.params)
	params.Del("noredirect")
	params.Set("data", "true")
	if q.r.Method == http.MethodPut || q.r.Method == http.MethodPost {
		params[headersParam] = q.headers.Given
	}
	to := url.URL{Scheme: q.Base.Scheme, Host: q.Base.Host, Path: q.Base.Path + q.r.URL.Path, RawQuery: params.Encode()}
	if inBody {
		return q.reply(object{"Location": to.String()})
	}
	q.w.Header().Set("Location", to.String())
	q.replyEmpty(http.StatusTemporaryRedirect)
	return nil
}

// receive writes the body to the file that the operation has opened.
func (q *request) receive() (int64, error) {
	n, err := q.Receive(q.w, q.r, q.file, q.headers.Verified(q.r.Body))
	if err == nil {
		q.w.Header().Del("Connection")
	}
	return n, err
}

// discardBody drains the rest of the request's body for a limited time after the response. Hadoop
// and Python read the response only after they have sent the whole body; if the connection closes
// earlier, they report only that. A client that waits for 100 Continue does not need this.
func (q *request) discardBody() {
	conn := http.NewResponseController(q.w)
	if q.w.Header().Get("Connection") == "" || q.r.Header.Get("Expect") != "" || conn.Flush() != nil {
		return
	}
	if conn.SetReadDeadline(time.Now().Add(discardFor)) == nil {
		_, _ = io.Copy(io.Discard, q.r.Body)
	}
}

const discardFor = 10 * time.Second

// closeFile closes the file that the operation has opened. It ignores errors, because all
// acknowledged data is already synced and its length recorded. A successful change closes its file
// before it responds, because closing changes the ETag that the client may request next.
func (q *request) closeFile() {
	if q.file == nil {
		return
	}
	ctx, cancel := frontend.WithMasterTimeout(context.WithoutCancel(q.r.Context()))
	defer cancel()
	_ = q.file.WithContext(ctx).Close()
	if q.file = nil; q.releaseDir != nil {
		q.releaseDir()
	}
}
