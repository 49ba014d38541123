package browser

import (
	"net/http"
	"slices"
	"strings"

	"github.com/chromedp/chromedp"
)

// notes is the start of a text file. A faulty page would drop its first newline or run its script.
const notes = "\n</pre><script>alert(1)</script>\n\tGrüße, 日本語\n"

func sortAndPreview(w *window, c *cluster) {
	wantNames := func(want ...string) {
		w.Helper()
		if got := eval[[]string](w, `[...document.querySelectorAll(".names tbody th a")].map((a) => a.textContent)`); !slices.Equal(got, want) {
			w.Errorf("the listing has %q, want %q", got, want)
		}
	}
	w.do(chromedp.Navigate(c.Gateway+"/files/data"), chromedp.SendKeys(css("#filter"), "*TE*.*"), chromedp.SetValue(css("#sort"), "size"))
	w.press("#view button", http.StatusOK)
	wantNames("notes.txt", "climate.nc")
	w.press("[aria-sort=ascending] a", http.StatusOK)
	wantNames("climate.nc", "notes.txt")
	w.do(chromedp.Navigate(c.Gateway + "/files/data?sort=-time"))
	w.inspect("directory-sorted")

	w.press(w.find("notes.txt"), http.StatusOK)
	w.press("#to-preview", http.StatusOK)
	ends := eval[[]string](w, `[...document.querySelectorAll("pre")].map((pre) => pre.textContent)`)
	if len(ends) != 2 || !strings.HasPrefix(ends[0], notes) || !strings.HasSuffix(ends[1], "the end") {
		w.Errorf("the preview has %.100q", ends)
	}
	w.inspect("preview")
}

// withoutQuorum kills two of the three masters.
func withoutQuorum(w *window, c *cluster) {
	w.setScript(true)
	w.do(chromedp.Navigate(c.Gateway))
	masters := slices.DeleteFunc(slices.Clone(c.Nodes), func(n node) bool { return n.Role != "master" })[:2]
	for _, m := range masters {
		c.dfs("local", "kill", m.Name)
	}
	w.sees("#verdict", "No quorum")
	for _, m := range masters {
		w.sees("#probes", m.Address+"unreachable")
	}
	w.inspect("overview-no-quorum")
	w.press(`nav a[href="/events"]`, http.StatusOK)
	w.sees("#events", "Master "+masters[0].Address+" is unreachable")
	w.inspect("events")
}
