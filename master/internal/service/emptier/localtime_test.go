package emptier

import (
	"testing"
	"time"

	"dfs/internal/trash"
)

// Hadoop's client names checkpoints in local time. West of Greenwich, they expired hours early.
func TestCheckpointNamedInLocalTime(t *testing.T) {
	m := newMachine(t)
	checkpoint := annTrash + "/" + trash.CheckpointName(m.now.Add(-8*time.Hour))
	m.files(annTrash + "/Current/f")
	m.now = m.now.Add(20 * time.Minute)
	m.move(annTrash+"/Current", checkpoint)
	m.now = m.now.Add(m.interval - time.Second)
	m.emptier().pass(t.Context())
	m.want(true, checkpoint+"/f")
	m.now = m.now.Add(time.Second)
	m.emptier().pass(t.Context())
	m.want(false, checkpoint)
}

func (m *machine) Cutoff(age time.Duration) time.Time { return m.now.Add(-age) }
