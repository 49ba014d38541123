package fsm

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

func setting(name string, r *dfsv1.SettingRecord) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Settings{Settings: &dfsv1.SettingsCommand{Changes: []*dfsv1.SettingsCommand_Change{{Name: name, Record: r}}}}}
}

// TestSettings sets and unsets settings. They are part of backups, and survive a restore.
func TestSettings(t *testing.T) {
	m := newMachine(t)
	expect := func(m *machine, want map[string]*dfsv1.SettingRecord) {
		t.Helper()
		m.inView(func(v *View) {
			got, err := v.Settings()
			if err != nil || len(got) != len(want) {
				t.Errorf("the settings are %v, %v", got, err)
			}
			for name, r := range want {
				if !proto.Equal(got[name], r) {
					t.Errorf("%s is %v, want %v", name, got[name], r)
				}
			}
		})
	}
	expect(m, nil)
	fence, dead := &dfsv1.SettingRecord{Value: "lease", SetBy: "admin/ann", SinceNs: 5},
		&dfsv1.SettingRecord{Value: "2m0s", Configured: "2m0s", ConfiguredIn: "FILE"}
	m.must(setting("fence", fence))
	m.must(setting("dead_after", dead))
	m.must(setting("repair_rate", nil)) // there was none
	expect(m, map[string]*dfsv1.SettingRecord{"fence": fence, "dead_after": dead})
	m.restart()
	next := restoredFrom(t, m, restorationOf(t, m))
	expect(next, map[string]*dfsv1.SettingRecord{"fence": fence, "dead_after": dead})
	m.must(setting("fence", nil))
	expect(m, map[string]*dfsv1.SettingRecord{"dead_after": dead})

	if err := ResultError(m.apply(setting("", fence))); !errors.Is(err, dfserr.ErrInvalid) {
		t.Errorf("without a name: %v", err)
	}
	if err := ResultError(m.apply(setting("fence", &dfsv1.SettingRecord{Value: strings.Repeat("x", maxSettingsBytes)}))); !errors.Is(err, dfserr.ErrTooBig) {
		t.Errorf("too long: %v", err)
	}
	expect(m, map[string]*dfsv1.SettingRecord{"dead_after": dead})
}
