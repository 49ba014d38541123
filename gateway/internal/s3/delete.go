package s3

import (
	"encoding/xml"

	"golang.org/x/sync/errgroup"

	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
)

func (q *Request) deleteObject(b objects.Bucket) error {
	conditions, err := q.writeConditions()
	if err != nil {
		return err
	}
	return q.noContent(b.Delete(q.r.Context(), q.key, conditions))
}

const (
	maxDeletes    = 1000 // keys in one request
	deletesAtOnce = 16
)

// deletion is one key of DeleteObjects, and its optional conditions.
type deletion struct {
	Key                    string
	VersionID              string `xml:"VersionId"`
	ETag                   *string
	Size, LastModifiedTime string
}

func (d *deletion) conditions() (objects.Conditions, error) {
	c, err := sizeAndTime(d.Size, d.LastModifiedTime)
	if d.ETag != nil {
		c.ETags = []string{unquoted(*d.ETag)}
	}
	if d.VersionID != "" && d.VersionID != "null" {
		err = s3err.New(s3err.InvalidArgument, "dfs does not keep versions of objects, so VersionId must be null.")
	}
	return c, err
}

func (q *Request) deleteObjects(b objects.Bucket) error {
	var request struct {
		XMLName xml.Name `xml:"Delete"`
		Quiet   bool
		Object  []deletion
	}
	if err := q.readXML(&request); err != nil {
		return err
	}
	if len(request.Object) > maxDeletes {
		return s3err.New(s3err.MalformedXML, "One request can delete at most %d keys.", maxDeletes)
	}
	if err := b.Check(q.r.Context()); err != nil {
		return err
	}
	errs := make([]error, len(request.Object))
	if err := q.keepAlive(func() error { return q.deleteAll(b, request.Object, errs) }); err != nil {
		return err
	}
	type outcome struct {
		Key       string
		VersionID string     `xml:"VersionId,omitempty"`
		Code      s3err.Code `xml:",omitempty"`
		Message   string     `xml:",omitempty"`
	}
	result := struct {
		XMLName        xml.Name
		Deleted, Error []outcome
	}{XMLName: elementName("DeleteResult")}
	for i, d := range request.Object {
		if errs[i] != nil {
			e := q.errorOf(errs[i])
			result.Error = append(result.Error, outcome{d.Key, d.VersionID, e.Code, e.Message})
		} else if !request.Quiet {
			result.Deleted = append(result.Deleted, outcome{Key: d.Key, VersionID: d.VersionID})
		}
	}
	return q.writeXML(result)
}

// deleteAll stores the outcome of each deletion in errs. It gives up if the cluster is unavailable.
func (q *Request) deleteAll(b objects.Bucket, list []deletion, errs []error) error {
	g, ctx := errgroup.WithContext(q.r.Context())
	g.SetLimit(deletesAtOnce)
	for i, d := range list {
		g.Go(func() error {
			var conditions objects.Conditions
			if conditions, errs[i] = d.conditions(); errs[i] == nil {
				errs[i] = b.Delete(ctx, d.Key, conditions)
			}
			if frontend.IsUnavailable(errs[i]) {
				return errs[i]
			}
			return nil
		})
	}
	return g.Wait()
}
