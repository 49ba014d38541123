package webhdfs

import "testing"

func TestTrashInterval(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	for setting, minutes := range map[string]string{"0s": "0", "30s": "1", "24h": "1440"} {
		_, err := g.root.SetSettings(t.Context(), map[string]string{"trash_interval": setting})
		must(t, err)
		g.play(t, "", do("GET /?op=GETSERVERDEFAULTS", 200, `"trashInterval":`+minutes+","))
	}
}
