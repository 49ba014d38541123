package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestKeys(t *testing.T) {
	suite.Long(t)
	m := newMachine(t)
	const uid = 1000
	id := func(name string) string { return dfs.KeyID(uid, hash(name)) }
	makeKey := func(name string, life time.Duration, change func(*dfsv1.KeyCommand)) string {
		c := &dfsv1.KeyCommand{Key: &dfsv1.KeyRecord{Name: name, Salt: hash(name), SecretHash: hash("secret"), Uid: uid, EndsNs: m.now + int64(life)}}
		if change != nil {
			change(c)
		}
		return m.apply(&dfsv1.Command{Op: &dfsv1.Command_Key{Key: c}}).GetErrorReason()
	}
	of := func(name string) func(*dfsv1.KeyCommand) { return func(c *dfsv1.KeyCommand) { c.Key.Of = id(name) } }
	by := func(code string) func(*dfsv1.KeyCommand) { return func(c *dfsv1.KeyCommand) { c.Code = id(code) } }
	on := func(c *dfsv1.KeyCommand) { c.Key.Maker, c.Key.MakerAdmission = "client/ws1", 1 }
	want := func(reason string, err error, stored string) {
		t.Helper()
		v, verr := m.fsm.View()
		if verr != nil {
			t.Fatal(verr)
		}
		defer v.Close()
		var names []string
		verr = v.scan(schema.KeyKeys, nil, func(_ []byte, k any) bool {
			names = append(names, k.(*dfsv1.KeyRecord).GetName())
			return true
		})
		slices.Sort(names)
		if got := fmt.Sprint(names); verr != nil || (reason == "") != (err == nil) ||
			err != nil && reason != dfserr.Reason(err) || stored != "" && got != stored {
			t.Fatalf("%q with %.100s, %v; want %v with %s", reason, got, verr, err, stored)
		}
	}

	want(makeKey("key", time.Hour, nil), nil, "[key]")
	want(makeKey("key", time.Hour, nil), nil, "[key]") // the first answer was lost
	want(makeKey("token", time.Hour, of("key")), nil, "[key token]")
	want(makeKey("code", time.Minute, nil), nil, "[code key token]")
	want(makeKey("first", time.Hour, by("code")), nil, "[first key token]")
	want(makeKey("first", time.Hour, by("code")), nil, "[first key token]")
	want(makeKey("second", time.Hour, by("code")), dfserr.ErrNoAccess, "[first key token]")

	m.must(&dfsv1.Command{Op: &dfsv1.Command_RemoveKey{RemoveKey: &dfsv1.RemoveKeyCommand{Ids: []string{id("key"), "no id"}}}})
	m.restart()
	want(makeKey("late", time.Hour, of("key")), dfserr.ErrNoAccess, "[first token]")
	want(makeKey("member's", time.Hour, on), nil, "[first member's]")
	m.must(expel("client", "ws1"))
	want(makeKey("late", time.Hour, on), dfserr.ErrNoAccess, "[first member's]")
	want(makeKey("code", time.Minute, nil), nil, "[code first]")
	m.now += int64(2 * time.Minute)
	want(makeKey("late", time.Hour, by("code")), dfserr.ErrNoAccess, "[code first]")

	for i := range maxKeys - 1 {
		if reason := makeKey(fmt.Sprint(i), time.Hour, nil); reason != "" {
			t.Fatal(i, reason)
		}
		if i == maxKeyTokens {
			want(makeKey("token", time.Hour, of("0")), dfserr.ErrTooBig, "")
		}
	}
	want(makeKey("too many", time.Hour, nil), dfserr.ErrTooBig, "")
	m.now += int64(2 * time.Hour)
	want(makeKey("new", time.Hour, nil), nil, "[new]")
}
