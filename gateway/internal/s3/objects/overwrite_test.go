package objects

import (
	"errors"
	"testing"
	"time"

	"dfs/client"
)

func TestGrowthShowsLog(t *testing.T) {
	type look struct{ size, closedAt int64 }
	for name, c := range map[string]struct {
		looks []look // follow {10, 0}
		isLog bool   // at the last look; never before
	}{
		"an open log":                      {[]look{{10, 0}, {11, 0}}, true},
		"a log that is opened for a line":  {[]look{{11, 1}, {11, 2}, {12, 3}}, true},
		"overwrites":                       {[]look{{10, 0}, {10, 1}, {10, 2}}, false},
		"overwrites after an extension":    {[]look{{20, 1}, {20, 1}, {20, 2}}, false},
		"overwrites with changing lengths": {[]look{{20, 1}, {10, 2}, {20, 3}}, false},
	} {
		at := func(l look) state { return state{attr: client.Attr{Size: l.size, Mtime: time.Unix(l.closedAt, 0)}} }
		seen := growth{last: at(look{10, 0})}
		for i, l := range c.looks {
			if got := seen.showsLog(at(l)); got != (c.isLog && i == len(c.looks)-1) {
				t.Errorf("%s: look %d gives %v", name, i, got)
			}
		}
	}
}

// A stat dates an open file. That looked like a close, so a GET refused a slow log.
func TestLogThatAnotherClientPolls(t *testing.T) {
	withRig(t, func(g *rig) {
		f, err := g.root.Create(g.ctx, dir+"/log", 0o644)
		g.must(err)
		poller := g.dial("poller")
		write := func() {
			_, err := f.Write(make([]byte, 5000))
			g.must(errors.Join(err, f.Sync(g.ctx)))
		}
		look := func() {
			_, err := poller.Stat(g.ctx, dir+"/log")
			g.must(err)
		}
		write()
		for i, meanwhile := range []func(){look, write} {
			opened := make(chan error, 1)
			go func() {
				c, err := g.b.OpenToRead(g.ctx, "log")
				if err == nil {
					c.Close(g.ctx)
				}
				opened <- err
			}()
			time.Sleep(time.Second)
			meanwhile()
			if err := <-opened; err != nil {
				g.Errorf("request %d: %v", i, err)
			}
		}
		g.must(f.Close())
	})
}
