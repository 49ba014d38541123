package expiry

import (
	"net/url"
	"strconv"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// isDue reports whether an upload may go. A clause of its bucket's rule replaces uploadLifetime,
// but cannot shorten it while the rule is paused.
func (s *Service) isDue(v *fsm.View, upload entry, name string) (bool, error) {
	age, paused, err := s.abortAge(v, upload, name)
	if err != nil {
		return false, err
	}
	_, doubt := s.Clocks.Judge(max(age, uploadLifetime))
	idle, old := upload.inode.Ctime < s.Clocks.Cutoff(uploadLifetime).UnixNano(), upload.inode.Btime < s.Clocks.Cutoff(age).UnixNano()
	if age == 0 {
		return doubt == "" && idle, nil
	}
	return doubt == "" && old && (idle || paused == ""), nil
}

// abortAge returns the age at which the rule of an upload's bucket aborts it, or 0, and why that
// rule is paused.
func (s *Service) abortAge(v *fsm.View, upload entry, name string) (age time.Duration, paused string, _ error) {
	_, suffix, _ := strings.Cut(name, "-")
	depth, _ := strconv.Atoi(suffix) // of the directory that has the uploads, below the bucket; uploadName has checked it
	bucket := upload.inode.Parent
	for ; depth >= 0; depth-- {
		n, found, err := v.Inode(bucket)
		if !found || n.Nlink == 0 || bucket == dfs.RootInode {
			return 0, "", err
		}
		bucket = n.Parent
	}
	rule, err := v.ExpiryRule(bucket)
	if rule == nil || err != nil {
		return 0, "", err
	}
	record, _, err := v.Xattr(upload.id, []byte(namespace.ObjectRecord))
	if err != nil {
		return 0, "", err
	}
	fields, _ := url.ParseQuery(string(record)) // a malformed record matches no prefix
	paused, err = s.paused(v, bucket, rule)
	return time.Duration(shortestAge(rule.GetClauses(), fields.Get("key"), (*dfsv1.ExpiryClause).GetAbortUploadsNs)), paused, err
}
