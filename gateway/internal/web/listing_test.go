package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/suite"
)

func TestNameFilter(t *testing.T) {
	names := []string{"a.csv", "A.CSV.bak", "Ärger", "aa", "a", "[x]?"}
	for pattern, want := range map[string]string{
		"": strings.Join(names, " "), "**": strings.Join(names, " "), ".csv": "a.csv A.CSV.bak", "*.csv": "a.csv", "äR": "Ärger",
		"a*a": "aa", "a*s*a*": "A.CSV.bak", "]?": "[x]?", "/": "",
	} {
		matches := nameFilter(pattern)
		if got := strings.Join(slices.DeleteFunc(slices.Clone(names), func(n string) bool { return !matches(n) }), " "); got != want {
			t.Errorf("%q matches %q, want %q", pattern, got, want)
		}
	}
}

var nextLink = regexp.MustCompile(`rel="next" href="([^"]*)"`)

// allPages follows the links to the next page, and returns the names of all files on them. between
// runs after each page.
func (v *browser) allPages(target string, between func()) (names []string, pages int) {
	for ; target != ""; pages++ {
		page := v.get(target).is(ok)
		for _, link := range page.links("/download/") {
			names = append(names, path.Base(link))
		}
		if target = ""; nextLink.MatchString(page.Body.String()) {
			target = page.links("after=")[0]
		}
		between()
	}
	return names, pages
}

func TestSortedListings(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		_, root := startCluster(t, 1)
		s := newSite(t, root, "/d")
		const files = 3*entriesPerPage + 1
		var b client.Batch
		for i := range files { // with many equal sizes and times, also across the ends of pages
			b.WriteFile(fmt.Sprintf("/d/%03d.%s", i*37%files, []string{"csv", "LOG", "log"}[i%3]), make([]byte, i%7), 0o644)
			if i%50 == 0 {
				s.must(root.Commit(s.ctx, &b))
				b = client.Batch{}
				time.Sleep(time.Second)
			}
		}
		all, err := root.ReadDir(s.ctx, "/d")
		s.must(err)
		inOrder := func(order, suffix string) (names []string) {
			slices.SortFunc(all, func(a, b *client.FileInfo) int {
				by := map[string]int{"size": cmp.Compare(a.Size(), b.Size()), "time": a.ModTime().Compare(b.ModTime())}
				return cmp.Or(by[strings.TrimPrefix(order, "-")], cmp.Compare(a.Name(), b.Name()))
			})
			for _, info := range all {
				if strings.HasSuffix(strings.ToLower(info.Name()), suffix) {
					names = append(names, info.Name())
				}
			}
			if order[0] == '-' {
				slices.Reverse(names)
			}
			return names
		}
		for order, suffix := range map[string]string{"name": ".log", "-name": "", "size": "", "-size": ".log", "time": ".log", "-time": ""} {
			want := inOrder(order, suffix)
			if got, pages := s.ann.allPages("/files/d?sort="+order+"&filter=*"+suffix, func() {}); !slices.Equal(got, want) ||
				pages != (len(want)+entriesPerPage-1)/entriesPerPage {
				t.Errorf("by %s, %d pages have %q, want %q", order, pages, got, want)
			}
		}
		headers := s.ann.get("/files/d?sort=-size&filter=csv").is(ok, "Size ↓").links("filter=csv")
		if want := prefix + "/files/d?filter=csv"; !slices.Equal(headers[:3], []string{want, want + "&sort=size", want + "&sort=-time"}) {
			t.Errorf("the columns link to %q", headers)
		}
		s.ann.get("/files/d?filter=%22><i>").is(ok, "No name matches").lacks("<i>")
		s.ann.get("/files/d?filter=log&from=000.csv").is(ok).lacks("/download/d/000.csv")
		s.ann.get("/files/d?sort=owner").is(http.StatusBadRequest, "name, size or time")
		s.ann.get("/files/d?sort=size&after=x").is(http.StatusBadRequest)

		// Past the limits, a filter goes on with the next page, and sorting is refused.
		l := s.ann.d.lister
		l.maxEntries = files - 1
		s.ann.get("/files/d?sort=size").is(http.StatusUnprocessableEntity, "Sort", "too large to sort: the limit is 600 entries").lacks("/download/")
		l.maxEntries = 100
		s.ann.get("/files/d?filter=00.").is(ok, "000.csv", "The search paused after 101 names", "Continue the search")
		if got, pages := s.ann.allPages("/files/d?filter=00.", func() {}); len(got) != 7 || pages < 6 {
			t.Errorf("%d pages of a search have %q", pages, got)
		}
		l.maxEntries = files
		slow := slowTree{root}
		if _, err := l.list(s.ctx, slow, "/d", view{Order: "size"}); err == nil || !strings.Contains(fmt.Sprint(err), "longer than 5 seconds") {
			t.Errorf("sorting a slow directory gives %v", err)
		}
		if page, err := l.list(s.ctx, slow, "/d", view{Order: byName, Filter: "none"}); err != nil || page.searched != 5 {
			t.Errorf("searching a slow directory gives %+v, %v", page, err)
		}
		for range maxConcurrentScans {
			l.scans <- struct{}{}
		}
		s.ann.get("/files/d?sort=size").is(http.StatusTooManyRequests, "busy")
		s.ann.get("/files/d").is(ok, "000.csv")
		<-l.scans

		// Removing entries that were shown does not make later pages skip any.
		want, removed := inOrder("-size", ""), 0
		if got, _ := s.ann.allPages("/files/d?sort=-size", func() {
			s.must(root.Remove(s.ctx, "/d/"+want[entriesPerPage-1-removed]))
			removed++
		}); !slices.Equal(got, want) {
			t.Errorf("the pages have %q, want %q", got, want)
		}
	})
}

// slowTree takes a second for each entry.
type slowTree struct{ *client.Client }

func (s slowTree) ReadDirFunc(ctx context.Context, path, after string, each func(*client.FileInfo) error) error {
	return s.Client.ReadDirFunc(ctx, path, after, func(info *client.FileInfo) error {
		time.Sleep(time.Second)
		return each(info)
	})
}
