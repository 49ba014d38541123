package s3

import (
	"encoding/xml"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// writeXML sends v as the response, with status 200. Its root element should be in the namespace
// http://s3.amazonaws.com/doc/2006-03-01/.
func (q *Request) writeXML(v any) error { return q.writeDocument(http.StatusOK, v) }

func (q *Request) writeDocument(status int, v any) error {
	text, err := xml.Marshal(v)
	if err != nil {
		return err
	}
	if !q.begun {
		q.w.Header().Set("Content-Length", strconv.Itoa(len(xml.Header)+len(text)))
		q.beginDocument(status)
	}
	_, _ = q.w.Write(text) // If the client has gone, there is nobody to tell.
	return nil
}

func (q *Request) beginDocument(status int) {
	q.begun = true
	q.w.Header().Set("Content-Type", "application/xml")
	q.w.WriteHeader(status)
	_, _ = io.WriteString(q.w, xml.Header)
}

// keepAliveEvery is longer than the timeout of a call to the masters, so that an unavailable
// cluster is still reported with status 503.
const keepAliveEvery = 10 * time.Second

// keepAlive runs work, which must not write to the response or set its headers. If work takes long,
// keepAlive sends status 200 and then white space, as S3 does, so that the client does not time
// out. The result or the error then follows in the body.
func (q *Request) keepAlive(work func() error) error {
	var sender sync.WaitGroup
	done := make(chan struct{})
	defer sender.Wait()
	defer close(done)
	sender.Go(func() {
		tick, conn := time.NewTicker(keepAliveEvery), http.NewResponseController(q.w)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			_ = conn.SetWriteDeadline(time.Now().Add(6 * keepAliveEvery))
			if !q.begun {
				q.beginDocument(http.StatusOK)
			}
			_, _ = io.WriteString(q.w, " ")
			_ = conn.Flush() // A broken connection cancels the request's context.
		}
	})
	return work()
}

// elementName returns the name of an element in the namespace of S3.
func elementName(local string) xml.Name {
	return xml.Name{Space: "http://s3.amazonaws.com/doc/2006-03-01/", Local: local}
}
