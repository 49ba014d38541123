package admin

import (
	"testing"

	"dfs/master/fsm"
	"dfs/master/settings"
)

// A leader of release 0.5.0 would ignore the keys, and write plain backups.
func TestRecipientsNeedUpgradedMasters(t *testing.T) {
	changes := settings.Records{"backup_recipients": {Value: "age1"}}
	for level, refused := range map[uint32]bool{fsm.LevelLosses: true, fsm.Level: false} {
		if got := unsupportedSetting(changes, level); (got != "") != refused {
			t.Errorf("level %d: %q", level, got)
		}
	}
}
