package policy

import (
	"errors"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/coder"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

// fakeStorage answers a judge's questions with fixed values.
type fakeStorage struct {
	storage
	verdict  coder.Obstacle
	fill     float64
	standing repairplan.Standing
}

func (f *fakeStorage) Survey(coder.Goal) checker {
	return func(*chunks.Record, int64) coder.Obstacle { return f.verdict }
}
func (f *fakeStorage) Unfit(coding) bool    { return false }
func (f *fakeStorage) HasClass(string) bool { return true }
func (f *fakeStorage) Fill(string) float64  { return f.fill }
func (f *fakeStorage) Standing(dfs.ChunkID, *chunks.Record, int64) repairplan.Standing {
	return f.standing
}

// scene is an idle, replicated chunk in the class ssd, whose policy wants the code 4+2 in hdd.
type scene struct {
	judge
	subject
	fakeStorage
}

func newScene() *scene {
	s := &scene{subject: subject{1, &chunks.Record{Class: "ssd", Replication: 3}, &namespace.Inode{Mode: namespace.TypeRegular, Length: dfs.MiB, ChunkSizeLog2: 20}}}
	p := &dfsv1.StoragePolicy{Class: "ssd", IdleClass: "hdd", AfterNs: int64(time.Hour), DataFragments: 4, ParityFragments: 2}
	s.judge = judge{Policy: fsm.Policy{Dir: 1, StoragePolicy: p}, now: time.Now(), storage: &s.fakeStorage, setbacks: &setbacks{}}
	return s
}

func TestDecisions(t *testing.T) {
	type change func(*scene)
	coded := func(data, parity int) change {
		return func(s *scene) {
			s.record.Coded = &chunks.Coding{Stripe: chunks.Stripe{Code: dfs.Code{Data: data, Parity: parity}}}
		}
	}
	meets := func(o coder.Obstacle) change { return func(s *scene) { s.verdict = o } }
	inHDD := func(s *scene) { s.record.Class = "hdd" }
	recent := func(s *scene) { s.file.Ctime = s.now.UnixNano() }
	noCode := func(s *scene) { s.DataFragments, s.ParityFragments = 0, 0 }
	setrep := func(s *scene) { s.record.Replication = 4 }
	for name, c := range map[string]struct {
		changes []change
		why     reason
		step    action
	}{
		"idle":                    {nil, encoding, encode},
		"recent":                  {[]change{recent}, notIdle, leave},
		"open":                    {[]change{func(s *scene) { s.file.TailOpen = true }}, open, leave},
		"no code":                 {[]change{noCode}, moving, reclass},
		"no code, recent":         {[]change{noCode, recent}, notIdle, leave},
		"no code, moved":          {[]change{noCode, inHDD}, done, leave},
		"small":                   {[]change{meets(coder.Small)}, moving, reclass},
		"small, moved":            {[]change{meets(coder.Small), inHDD}, small, leave},
		"small, class full":       {[]change{meets(coder.Small), inHDD, func(s *scene) { s.standing = repairplan.ClassFull }}, classFull, leave},
		"a large file's end":      {[]change{meets(coder.Small), inHDD, func(s *scene) { s.record.Index = 1 }}, done, leave},
		"servers away":            {[]change{meets(coder.ServersAway)}, serversAway, leave},
		"too wide":                {[]change{meets(coder.FewServers), inHDD}, codeTooWide, leave},
		"coded":                   {[]change{coded(4, 2), inHDD}, done, leave},
		"coded, recent":           {[]change{coded(4, 2), inHDD, recent}, done, leave},
		"coded elsewhere":         {[]change{coded(4, 2)}, moving, reclass},
		"another code":            {[]change{coded(3, 2)}, decoding, decode},
		"another code, recent":    {[]change{coded(3, 2), recent}, notIdle, leave},
		"another code, too wide":  {[]change{coded(3, 2), inHDD, meets(coder.FewServers)}, codeTooWide, leave},
		"the code is gone":        {[]change{coded(4, 2), noCode}, decoding, decode},
		"the code is gone, full":  {[]change{coded(4, 2), noCode, inHDD, func(s *scene) { s.fill = 0.9 }}, tooFullToDecode, leave},
		"setrep":                  {[]change{coded(4, 2), inHDD, setrep, recent}, decoding, decode},
		"setrep, accepted":        {[]change{coded(4, 2), inHDD, setrep, func(s *scene) { s.LessRedundancy = true }}, done, leave},
		"setrep, a stronger code": {[]change{coded(6, 3), inHDD, setrep, meets(coder.SurvivesFewer)}, survivesFewer, leave},
	} {
		s := newScene()
		for _, change := range c.changes {
			change(s)
		}
		if why, step := s.decide(&s.subject); why != c.why || step != c.step {
			t.Errorf("%s: %q and the action %d, want %q and %d", name, wordings[why].name, step, wordings[c.why].name, c.step)
		}
	}
}

func TestSetbacks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newScene()
		s.record.Class, s.record.Pins = "hdd", []dfs.Index{5}
		fail := func(err error) { s.setbacks.record(&s.subject, goalOf(s.Policy), reasonOf(err)) }
		want := func(after time.Duration, want reason) {
			t.Helper()
			time.Sleep(after)
			if why, _ := s.decide(&s.subject); why != want {
				t.Errorf("the reason is %q, want %q", wordings[why].name, wordings[want].name)
			}
		}
		fail(coder.Sparse)
		s.record.Version++
		want(24*time.Hour, sparse)
		s.file.Version++
		want(0, encoding)
		fail(coder.Layered)
		want(24*time.Hour, layered)
		s.record.Pins = nil
		want(0, encoding)
		fail(coder.NoSpace)
		want(spaceRetry-1, noSpace)
		want(1, encoding)
		fail(errors.New("a fault"))
		fail(errors.New("a fault"))
		want(firstRetry, failing)
		want(firstRetry, encoding)
	})
}

func TestTreesTakeTurnsInAQueue(t *testing.T) {
	q := newQueue()
	for id := range dfs.ChunkID(2 * maxQueuedPerTree) {
		q.add(1, id+10)
	}
	q.add(2, 1)
	q.add(2, 10)
	for _, want := range []dfs.ChunkID{10, 1, 11, 12} {
		if id, _ := q.take(); id != want || len(q.has) != maxQueuedPerTree+1 {
			t.Fatalf("took %d of %d chunks, want %d", id, len(q.has), want)
		}
	}
}

func TestWalkerKeepsItsShareOfACore(t *testing.T) {
	const pages, each = 10_000, 5 * time.Millisecond
	w, began := &walker{}, time.Unix(1000, 0)
	now := began
	for i := range pages {
		rest := w.rest(now, now.Add(each))
		if i < int(burst/each) && rest > 0 {
			t.Fatalf("a small tree waits %v after page %d", rest, i)
		}
		now = now.Add(each + max(0, rest))
	}
	if share := float64(pages*each) / float64(now.Sub(began)); share > 0.04 || share < 0.03 {
		t.Errorf("the walker works %.3f of the time", share)
	}
}

func TestSettledTreesAreNotRead(t *testing.T) {
	for why, due := range map[reason]bool{done: false, small: false, sparse: false, open: false, layered: true, moving: true, classFull: true} {
		tr := tree{last: &counts{}, endedAt: time.Unix(1000, 0)}
		tr.last.byReason[why].files = 1
		if tr.dueAt(false).IsZero() == due || tr.dueAt(true).IsZero() {
			t.Errorf("%q: the next pass is due at %v, and at %v after a change", wordings[why].name, tr.dueAt(false), tr.dueAt(true))
		}
	}
}
