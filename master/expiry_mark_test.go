package master

import (
	"errors"
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/trash"
	dfsv1 "dfs/proto/dfs/v1"
)

// The leader did not mark the directories that it created in the trash, so the web UI could take
// them for deleted ones.
func TestExpiryMarksItsTrashDirectories(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		const current = "/user/ann/.Trash/Current"
		w.check(w.client.SetSettings(w.ctx(), &dfsv1.SetSettingsRequest{Values: []*dfsv1.SetSettingsRequest_Value{{Name: "trash_interval", Value: "24h"}}}))
		// The user has deleted an earlier /d, which was private and had a file named "taken".
		w.place(1000, current+"/d/taken", "/d/new/deep/f", "/d/taken/f")
		for _, dir := range []string{current, current + "/d"} {
			w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path(dir), Mode: new(uint32(0o700))}))
		}
		w.setExpiry(&dfsv1.Caller{Uid: 1000, Within: []byte("/d")}, "/d", expiryAge)
		list, err := w.client.ListExpiry(w.ctx(), &dfsv1.ListExpiryRequest{Caller: &dfsv1.Caller{}})
		w.check(list, err)
		suffixed := trash.Suffixed("taken", list.GetRules()[0].GetSetNs()/1e6+1)
		time.Sleep(expiryAge + expiryWait)
		w.wantThere(true, current+"/d/new/deep/f", current+"/d/"+suffixed+"/f")

		for dir, want := range map[string]string{"": "", "/d": "", "/d/new": "new", "/d/new/deep": "deep", "/d/" + suffixed: "taken"} {
			mark, err := w.client.GetXattr(w.ctx(), &dfsv1.GetXattrRequest{Caller: &dfsv1.Caller{}, Ref: path(current + dir), Name: []byte("user.dfs.trash")})
			if string(mark.GetValue()) != want || want == "" && !errors.Is(err, dfserr.ErrNoAttr) {
				t.Errorf("%s has the mark %q (%v), want %q", current+dir, mark.GetValue(), err, want)
			}
		}
	}, lastingSessions)
}
