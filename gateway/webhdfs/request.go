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
	"dfs/gateway/door"
)

// request is one request, as it has been understood.
type request struct {
	*door.Principal
	d *FrontEnd
	w http.ResponseWriter
	r *http.Request

	op      string     // in upper case
	path    string     // in the cluster
	params  url.Values // by name in lower case, without empty values
	headers door.Headers
	// paramErr is what was wrong with the first parameter that could not be read. An operation reads all
	// that it takes, and then looks here.
	paramErr error
	file     *client.File // that the operation has opened; it is closed after the answer
}

func (q *request) parse() (err error) {
	if q.params, err = door.ParseQuery(q.r.URL.RawQuery); err != nil {
		return illegalArgument.errorf("The parameters cannot be read: %v", err)
	}
	q.op = strings.ToUpper(q.params.Get("op"))
	if strings.Contains(strings.ToUpper(q.r.URL.RawPath), "%2F") {
		return invalidPath.errorf("Invalid path name %s: a name cannot contain a slash (%%2F)", q.r.URL.RawPath)
	}
	q.path, err = clusterPath(cmp.Or(strings.TrimPrefix(q.r.URL.Path, Prefix), "/"))
	return err
}

// headersParam is the parameter by which the redirect of a change names the preconditions and
// digests of its first step. A client that follows the redirect without them would lose their
// protection.
const headersParam = "requiredheaders"

// parseHeaders reads the headers that the operation obeys, and refuses the others.
func (q *request) parseHeaders() (err error) {
	if q.headers, err = door.ParseHeaders(q.r, features(q.op)); err != nil {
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

// required returns a parameter without which the operation cannot be.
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

// number returns a parameter that lies between two bounds, both included.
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

// mode returns a parameter that is permission bits and the sticky bit, in octal.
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

// words returns a parameter that is a list of some of the known words, in upper case.
func (q *request) words(name string, known ...string) (list []string) {
	for word := range strings.SplitSeq(strings.ToUpper(q.params.Get(name)), ",") {
		switch word = strings.TrimSpace(word); {
		case slices.Contains(known, word):
			list = append(list, word)
		case word != "":
			q.refuse(invalid(name, "%s is none of %s", word, strings.Join(known, ", ")))
		}
	}
	return list
}

// object is one of JSON.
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

// typeJSON says that the answer is JSON. Hadoop's client reads JSON if no type is named; the build
// of it that comes with Spark lacks a class that it needs to look at one.
func typeJSON(w http.ResponseWriter, r *http.Request) {
	if w.Header().Set("Content-Type", "application/json"); isHadoop(r) {
		w.Header()["Content-Type"] = nil // and none is guessed
	}
}

func writeJSON(w http.ResponseWriter, r *http.Request, status int, answer object) {
	body, _ := json.Marshal(answer) // of texts, numbers and lists
	typeJSON(w, r)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client has gone
}

// firstStep reports whether a transfer has yet to be redirected.
func (q *request) firstStep() bool { return !strings.EqualFold(q.params.Get("data"), "true") }

// redirect sends the client to the same address with data=true, as HttpFS does. It adds no proof:
// clients show there what they have shown here.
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

// discardBody reads for a while what is left of a body, behind the answer. Hadoop and Python look
// at an answer only when they have sent all, and of a closed connection they report nothing else.
// A client that waits for 100 Continue needs none of this.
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

// closeFile closes what the operation has opened. Nothing depends on its outcome, since what was
// acknowledged is synced and recorded. A successful change closes its file before it answers,
// because closing changes the ETag that the client may ask for next.
func (q *request) closeFile() {
	if q.file == nil {
		return
	}
	ctx, cancel := door.WithMasterTimeout(context.WithoutCancel(q.r.Context()))
	defer cancel()
	_ = q.file.WithContext(ctx).Close()
	q.file = nil
}
