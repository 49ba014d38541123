package gc

import "time"

// pacer sizes a series of commands so that each blocks others for about the target time.
type pacer struct {
	target time.Duration // how long one command may take
	limit  int           // keys that the next command may change
	perKey time.Duration // estimated time of a command per key
}

// pace sets the next command's limit from the duration of recent ones. A fast command counts
// immediately, and slow ones only gradually. A slow command usually means that the machine is busy
// with other work, and smaller steps would only add to the load.
func (p *pacer) pace(took time.Duration) {
	perKey := took / time.Duration(p.limit)
	if p.perKey == 0 || perKey < p.perKey {
		p.perKey = perKey
	} else {
		p.perKey += (perKey - p.perKey) / 16
	}
	p.limit = min(max(int(p.target/max(p.perKey, 1)), reclaimMinKeys), reclaimMaxKeys, 2*p.limit)
}
