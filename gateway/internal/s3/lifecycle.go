package s3

import (
	"encoding/xml"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/dfserr"
)

// A bucket's lifecycle configuration is the expiry rule of its directory, and each lifecycle rule
// is one clause. Ignoring any part of a request could delete too much, so the parser refuses every
// element that it does not know.

const (
	day           = 24 * time.Hour
	maxExpiryDays = 36500
)

// setTransitionMinimum sends Amazon's default, although dfs has no transitions. Terraform waits
// until it reads the value that it has set.
func (q *Request) setTransitionMinimum() {
	q.w.Header().Set("X-Amz-Transition-Default-Minimum-Object-Size", "all_storage_classes_128K")
}

func (q *Request) getBucketLifecycle(b objects.Bucket) error {
	clauses, err := b.Expiry(q.r.Context())
	if err != nil {
		return err
	} else if len(clauses) == 0 {
		return s3err.New(s3err.NoSuchLifecycleConfiguration, "The bucket has no lifecycle configuration.")
	}
	type filter struct {
		Prefix string `xml:",omitempty"`
	}
	type rule struct {
		ID     string `xml:",omitempty"`
		Filter filter
		Status string
		Days   *int64 `xml:"Expiration>Days"`
		Abort  *int64 `xml:"AbortIncompleteMultipartUpload>DaysAfterInitiation"`
	}
	var rules []rule
	for _, c := range clauses {
		r := rule{ID: c.Name, Filter: filter{c.Prefix}, Status: "Enabled", Days: daysOf(c.Age), Abort: daysOf(c.AbortUploads)}
		if c.Disabled {
			r.Status = "Disabled"
		}
		rules = append(rules, r)
	}
	q.setTransitionMinimum()
	return q.writeXML(struct {
		XMLName xml.Name
		Rule    []rule
	}{elementName("LifecycleConfiguration"), rules})
}

func (q *Request) putBucketLifecycle(b objects.Bucket) error {
	var root element
	if err := q.readXML(&root); err != nil {
		return err
	}
	clauses, err := parseLifecycle(root)
	if err != nil {
		return err
	}
	err = b.SetExpiry(q.r.Context(), q.front.cfg.Names.User(q.v.User.UID), clauses)
	if errors.Is(err, client.ErrInvalid) {
		return s3err.New(s3err.InvalidArgument, "The configuration is not valid: %s.", dfserr.Words(errors.Unwrap(err)))
	} else if err == nil {
		q.setTransitionMinimum()
	}
	return err
}

func (q *Request) deleteBucketLifecycle(b objects.Bucket) error {
	return q.noContent(b.SetExpiry(q.r.Context(), "", nil))
}

// element is any XML element.
type element struct {
	XMLName  xml.Name
	Text     string    `xml:",chardata"`
	Children []element `xml:",any"`
}

const (
	daysPath         = "Expiration/Days"
	deleteMarkerPath = "Expiration/ExpiredObjectDeleteMarker"
	abortPath        = "AbortIncompleteMultipartUpload"
	abortDaysPath    = abortPath + "/DaysAfterInitiation"
)

// lifecyclePaths are the elements that a rule may have, and whether they hold text.
func lifecyclePaths() map[string]bool {
	return map[string]bool{
		"ID": true, "Status": true, "Prefix": true, "Expiration": false, daysPath: true, deleteMarkerPath: true,
		"Filter": false, "Filter/Prefix": true, "Filter/And": false, "Filter/And/Prefix": true, abortPath: false, abortDaysPath: true,
	}
}

// flatten adds the texts of an element's descendants to fields, by their paths.
func (e element) flatten(path string, fields map[string]string) error {
	if holdsText := lifecyclePaths()[path]; !holdsText && strings.TrimSpace(e.Text) != "" {
		return s3err.New(s3err.MalformedXML, "The element %s must not have text.", e.XMLName.Local)
	}
	for _, child := range e.Children {
		below := strings.TrimPrefix(path+"/"+child.XMLName.Local, "/")
		if _, known := lifecyclePaths()[below]; !known {
			return s3err.New(s3err.NotImplemented, "dfs does not implement %.100s in a lifecycle rule. It supports a prefix, Expiration with Days, and %s.", below, abortPath)
		}
		if _, repeated := fields[below]; repeated {
			return s3err.New(s3err.MalformedXML, "A lifecycle rule has more than one %s.", below)
		}
		fields[below] = child.Text
		if err := child.flatten(below, fields); err != nil {
			return err
		}
	}
	return nil
}

func parseLifecycle(root element) (clauses []client.ExpiryClause, _ error) {
	other := func(e element) bool { return e.XMLName.Local != "Rule" }
	if !strings.HasSuffix(root.XMLName.Local, "LifecycleConfiguration") || len(root.Children) == 0 || slices.ContainsFunc(root.Children, other) {
		return nil, s3err.New(s3err.MalformedXML, "The body must be a LifecycleConfiguration with at least one Rule, and nothing else.")
	}
	for _, rule := range root.Children {
		c, err := parseLifecycleRule(rule)
		if err != nil {
			return nil, err
		}
		if c.Name != "" && slices.ContainsFunc(clauses, func(earlier client.ExpiryClause) bool { return earlier.Name == c.Name }) {
			return nil, s3err.New(s3err.InvalidArgument, "Rule ID must be unique. Found same ID for more than one rule.")
		}
		clauses = append(clauses, c)
	}
	return clauses, nil
}

func parseLifecycleRule(rule element) (c client.ExpiryClause, _ error) {
	fields := map[string]string{}
	if err := rule.flatten("", fields); err != nil {
		return c, err
	}
	has := func(path string) bool { _, ok := fields[path]; return ok }
	if has("Prefix") == has("Filter") || has("Filter/And") && (has("Filter/Prefix") || !has("Filter/And/Prefix")) {
		return c, s3err.New(s3err.MalformedXML, "A lifecycle rule must have either a Filter or a Prefix, and at most one prefix.")
	}
	if status := fields["Status"]; status != "Enabled" && status != "Disabled" {
		return c, s3err.New(s3err.MalformedXML, "The Status of a lifecycle rule must be Enabled or Disabled.")
	}
	if has(deleteMarkerPath) && strings.TrimSpace(fields[deleteMarkerPath]) != "false" {
		return c, s3err.New(s3err.NotImplemented, "dfs does not keep versions of objects, so ExpiredObjectDeleteMarker must be false.")
	}
	age, ageOK := parseDays(fields[daysPath])
	abort, abortOK := parseDays(fields[abortDaysPath])
	if !ageOK && (has(daysPath) || !has(abortPath)) {
		return c, s3err.New(s3err.InvalidArgument, "A lifecycle rule needs an Expiration with Days between 1 and %d.", maxExpiryDays)
	}
	if !abortOK && has(abortPath) {
		return c, s3err.New(s3err.InvalidArgument, "%s needs DaysAfterInitiation between 1 and %d.", abortPath, maxExpiryDays)
	}
	return client.ExpiryClause{
		Name: fields["ID"], Prefix: fields["Prefix"] + fields["Filter/Prefix"] + fields["Filter/And/Prefix"],
		Age: age, AbortUploads: abort, Disabled: fields["Status"] == "Disabled",
	}, nil
}

// parseDays returns 0 and false unless text is a valid number of days.
func parseDays(text string) (time.Duration, bool) {
	days, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil || days < 1 || days > maxExpiryDays {
		return 0, false
	}
	return time.Duration(days) * day, true
}

// daysOf rounds up, because a tool may put the configuration back. It returns nil for no age.
func daysOf(age time.Duration) *int64 {
	if age == 0 {
		return nil
	}
	return new(int64((age + day - 1) / day))
}
