package s3

import (
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
)

func testLifecycle(g *rig) {
	const put, get, dir = "PUT /lifecycle?lifecycle", "GET /lifecycle?lifecycle", "/s3/lifecycle"
	const on, week, all = "<Status>Enabled</Status>", "<Expiration><Days>7</Days></Expiration>", "<Filter/>"
	config := func(rules ...string) string {
		return "<LifecycleConfiguration><Rule>" + strings.Join(rules, "</Rule>\n<Rule>") + "</Rule></LifecycleConfiguration>"
	}
	logs := "<ID>logs</ID><Filter><Prefix>logs/</Prefix></Filter>" + on + week
	const minimum = "X-Amz-Transition-Default-Minimum-Object-Size: all_storage_classes_128K"
	marker := func(value string) string {
		return "<Expiration><Days>7</Days><ExpiredObjectDeleteMarker>" + value + "</ExpiredObjectDeleteMarker></Expiration>"
	}
	g.fails(s3err.NotImplemented, put, config(all+on+marker("true")))
	g.has(g.ok(put, config(all+on+marker("false"))), minimum)
	g.has(g.ok(get, ""), minimum, "<Filter></Filter>")
	g.ok(put, g.ok(get, "").body)
	const abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>3</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
	g.ok(put, config(all+on+abort, logs+abort))
	g.has(g.ok(get, ""), on+abort+"</Rule>", logs+abort+"</Rule>")
	g.ok(put, config(logs, "<Prefix> a&amp;</Prefix><Status>Disabled</Status>"+week, "<Filter><And><Prefix>b</Prefix></And></Filter>"+on+week))
	g.has(g.ok(get, ""), "<Rule>"+logs+"</Rule>")

	for rule, code := range map[string]s3err.Code{
		"<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>" + on + week:                                 s3err.NotImplemented,
		"<Filter><And><Prefix>a</Prefix><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>" + on + week: s3err.NotImplemented,
		"<Filter><Prefix><a>x</a></Prefix></Filter>" + on + week:                                               s3err.NotImplemented,
		all + on + week + "<Transition><Days>1</Days></Transition>":                                            s3err.NotImplemented,
		all + on + week + "<AbortIncompleteMultipartUpload/>":                                                  s3err.InvalidArgument,
		all + on + "<Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration>":                                s3err.NotImplemented,
		"<Filter>logs/</Filter>" + on + week:                                                                   s3err.MalformedXML,
		"<Filter><And/></Filter>" + on + week:                                                                  s3err.MalformedXML,
		"<Filter><Prefix>a</Prefix><Prefix/></Filter>" + on + week:                                             s3err.MalformedXML,
		"<Prefix>a</Prefix>" + all + on + week:                                                                 s3err.MalformedXML,
		on + week:                                                                                              s3err.MalformedXML,
		all + week:                                                                                             s3err.MalformedXML,
		all + on:                                                                                               s3err.InvalidArgument,
		all + on + "<Expiration><Days>0</Days></Expiration>":                                                   s3err.InvalidArgument,
		all + on + "<Expiration><Days>213504</Days></Expiration>":                                              s3err.InvalidArgument, // as a Duration, 25 minutes
		"<ID>" + strings.Repeat("x", 256) + "</ID>" + all + on + week:                                          s3err.InvalidArgument,
		logs: s3err.InvalidArgument,
	} {
		g.fails(code, put, config(logs, rule))
	}
	g.fails(s3err.MalformedXML, put, "<LifecycleConfiguration/>")
	g.fails(s3err.NoSuchBucket, "PUT /absent?lifecycle", config(logs))
	g.chmod(dir, 0o777)
	g.as("bob").fails(s3err.AccessDenied, put, config(logs))
	g.as("bob").fails(s3err.AccessDenied, "DELETE /lifecycle?lifecycle", "")
	g.chmod(dir, 0o700)
	want := []client.ExpiryClause{{Name: "logs", Prefix: "logs/", Age: 7 * day}, {Prefix: " a&", Age: 7 * day, Disabled: true}, {Prefix: "b", Age: 7 * day}}
	if rule, err := g.root.Admin().ExpiryRule(g.Context(), dir); err != nil || rule.UID != ann || !slices.Equal(rule.Clauses, want) {
		g.Errorf("the rule is %+v, %v", rule, err)
	}

	g.must(g.mount().Admin().SetExpiry(g.Context(), dir, []client.ExpiryClause{{Age: 25 * time.Hour}}, client.ExpiryOptions{TrashUser: "ann"}))
	g.has(g.ok(get, ""), "<Days>2<", on)
	for _, owner := range []int{0, ann} { // this pauses the rule
		g.must(g.root.Chown(g.Context(), dir, owner, -1))
	}
	g.has(g.ok(get, ""), "<Status>Disabled</Status>")
	paused := g.ok(get, "").body
	g.fails(s3err.InvalidRequest, put, paused) // this disabled the rule for good
	g.ok(put, strings.ReplaceAll(paused, "Disabled", "Enabled"))
	g.has(g.ok(get, ""), on)
	g.ok(put, paused)
	g.ok("DELETE /lifecycle?lifecycle", "")
	g.has(g.send(g.request(get, "")), "NoSuchLifecycleConfiguration")

	// Pruning a directory would lose its rule.
	for _, sub := range []string{"/plain", "/ruled"} {
		g.ok("PUT /lifecycle"+sub+"/k", "")
	}
	g.must(g.mount().Admin().SetExpiry(g.Context(), dir+"/ruled", []client.ExpiryClause{{Age: day}}, client.ExpiryOptions{TrashUser: "ann"}))
	for _, sub := range []string{"/plain", "/ruled"} {
		g.ok("DELETE /lifecycle"+sub+"/k", "")
	}
	g.wantMode(dir+"/plain", 0)
	g.wantMode(dir+"/ruled", 0o755)
}
