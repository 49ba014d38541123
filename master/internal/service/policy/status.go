package policy

import (
	"cmp"
	"context"
	"path"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// statusWait is how long a question waits for new counts.
	statusWait = 2 * time.Second
	// maxExamples bounds the blocked policies that a report describes.
	maxExamples = 20
)

// asked is a tree whose status a reply has.
type asked struct {
	top    dfs.InodeID
	path   []byte
	policy fsm.Policy
	info   *dfsv1.PolicyInfo
}

// PolicyStatus counts the files at and below a path, by policy.
func (s *Service) PolicyStatus(ctx context.Context, r *dfsv1.PolicyStatusRequest) (*dfsv1.PolicyStatusReply, error) {
	if err := checkAdmin(r.GetCaller()); err != nil {
		return nil, err
	}
	v, id, n, err := s.resolve(ctx, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	trees, next, err := treesAt(v, r, id, n)
	if v.Close(); err != nil {
		return nil, err
	}
	var tops []dfs.InodeID
	for _, t := range trees {
		tops = append(tops, t.top)
	}
	ctx, cancel := context.WithTimeout(ctx, statusWait)
	defer cancel()
	s.walker.count(ctx, tops)
	reply := &dfsv1.PolicyStatusReply{Next: next}
	for _, t := range trees {
		c, complete := s.walker.latest(t.top, t.policy)
		st := statusOf(t.path, t.info, c, complete)
		if t.policy.Code() != (dfs.Code{}) {
			survey := s.replicas.Coder.Survey(goalOf(t.policy))
			st.Margin = s.replicas.Fleet.MarginProto(survey.Margin(int(cmp.Or(t.policy.GetReplication(), dfs.DefaultReplication))))
		}
		reply.Trees = append(reply.Trees, st)
	}
	return reply, nil
}

// treesAt returns a page of the trees that make up the inode of a request.
func treesAt(v *fsm.View, r *dfsv1.PolicyStatusRequest, id dfs.InodeID, n *namespace.Inode) (trees []asked, next uint64, _ error) {
	own, err := v.PolicyOf(id, n)
	if err == nil && own.Dir != 0 && r.GetAfter() == 0 {
		t := asked{top: id, path: r.GetRef().GetPath(), policy: own}
		t.info, err = describe(v, own)
		dir := n.Home
		if n.IsDir() {
			dir = id
		}
		dirPath, pathErr := v.DirPath(dir)
		if err = cmp.Or(err, pathErr); n.IsDir() {
			t.path = dirPath
		}
		if !exempt(string(dirPath)) {
			trees = append(trees, t)
		}
	}
	if err != nil || !n.IsDir() {
		return trees, 0, err
	}
	page, next, err := policiesBelow(v, id, r.GetAfter())
	for _, p := range page {
		if p.Dir != id {
			info, pathErr := describe(v, p)
			trees, err = append(trees, asked{p.Dir, info.GetPath(), p, info}), cmp.Or(err, pathErr)
		}
	}
	return trees, next, err
}

func statusOf(top []byte, info *dfsv1.PolicyInfo, c *counts, complete bool) *dfsv1.PolicyStatus {
	st := &dfsv1.PolicyStatus{
		Path: top, Info: info, Counting: !complete, AgeMs: time.Since(c.beganAt).Milliseconds(), Files: c.all.files, Bytes: c.all.bytes,
		DoneFiles: c.byReason[done].files, DoneBytes: c.byReason[done].bytes, CodedBytes: c.coded, SavedBytes: c.saved,
	}
	if !c.nextIdleAt.IsZero() {
		st.NextIdleMs = max(0, time.Until(c.nextIdleAt).Milliseconds())
	}
	for why := done + 1; why < reasonCount; why++ {
		if a, words := c.byReason[why], wordings[why]; a.files > 0 {
			st.Reasons = append(st.Reasons, &dfsv1.PolicyReason{
				Name: words.name, Kind: why.kind(), Text: words.text, Advice: words.advice, Files: a.files, Bytes: a.bytes,
				Example: []byte(path.Join(string(top), a.example)),
			})
		}
	}
	return st
}

// Report sums up the latest counts of all policies. It starts no pass.
func (s *Service) Report(v *fsm.View) (*dfsv1.PolicyReport, error) {
	report := &dfsv1.PolicyReport{CodingRate: s.walker.work.converted.perSecond(time.Now())}
	if !s.FSM.MayHavePolicies() {
		return report, nil
	}
	var inner error
	err := v.Policies(dfs.RootInode, 0, func(p fsm.Policy) bool {
		c, complete := s.walker.latest(p.Dir, p)
		var files, bytes [dfsv1.PolicyReason_BLOCKED + 1]int64
		for why := done + 1; why < reasonCount; why++ {
			files[why.kind()] += c.byReason[why].files
			bytes[why.kind()] += c.byReason[why].bytes
		}
		report.Policies++
		report.DoneBytes += c.byReason[done].bytes
		report.NotIdleBytes += bytes[dfsv1.PolicyReason_NOT_IDLE]
		report.QueuedBytes += bytes[dfsv1.PolicyReason_QUEUED]
		report.CodingBytes += c.byReason[encoding].bytes + c.byReason[decoding].bytes
		report.SkippedBytes += bytes[dfsv1.PolicyReason_SKIPPED]
		report.BlockedBytes += bytes[dfsv1.PolicyReason_BLOCKED]
		if files[dfsv1.PolicyReason_BLOCKED] == 0 {
			return true
		}
		if report.BlockedPolicies++; len(report.GetBlocked()) < maxExamples {
			var info *dfsv1.PolicyInfo
			info, inner = describe(v, p)
			report.Blocked = append(report.Blocked, statusOf(info.GetPath(), info, c, complete))
		}
		return inner == nil
	})
	return report, cmp.Or(err, inner)
}
