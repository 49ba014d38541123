package store

import (
	"cmp"
	"math"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// ampleSpace is the free space, besides that for the log itself, with which a disk gets a share of
// the new logs. A log that outgrows its disk has to move.
const ampleSpace = dfs.GiB

// diskOffer is a healthy disk, with its free space beyond the reserve, including dead bytes.
type diskOffer struct {
	d    *disk
	free int64
}

// pickDisk returns a healthy disk for a new log of need bytes. The disks with ample space take
// turns. If there are none, it returns the one with the most free space. The error is ErrNoSpace if
// no disk has need bytes, and ErrDiskFailed if none is healthy.
func (s *Store) pickDisk(need int64) (*disk, error) {
	offers, err := s.offers(need)
	if len(offers) == 0 {
		return nil, err
	}
	best := slices.MaxFunc(offers, func(a, b diskOffer) int { return cmp.Compare(a.free, b.free) })
	if best.free < need {
		return nil, dfserr.Errorf(dfserr.ErrNoSpace, "no disk has %d bytes free beyond its reserve%s", need, best.d.inodesHint())
	}
	offers = slices.DeleteFunc(offers, func(o diskOffer) bool { return o.free < need+ampleSpace })
	if len(offers) == 0 {
		return best.d, nil
	}
	return offerInTurn(offers, s.picks.Add(1)-1).d, nil
}

// offers lists the healthy disks, with the reserve that each would need for a new log of need
// bytes. It also returns the error of one disk that it has left out.
func (s *Store) offers(need int64) (offers []diskOffer, lastErr error) {
	fastest := s.fastest()
	for _, d := range s.disks {
		if err := d.closedToData(); err != nil {
			lastErr = err
			continue
		}
		free, err := d.available()
		if err != nil {
			lastErr = err
			continue
		}
		free += d.dead.Load() - d.reserveGrowth(need)
		if d.degraded() && dfs.MuchSlower(d.takes(), fastest, false) {
			free = min(free, max(need, dfs.DefaultChunkSize)) // prefer other disks while they have more than this
		}
		offers = append(offers, diskOffer{d, free})
	}
	return offers, lastErr
}

// offerInTurn gives each disk a share of the turns by its free space, so that all fill up at about
// the same time. Space beyond twice the mean does not count, or a new disk would hold up the
// others.
func offerInTurn(offers []diskOffer, turn uint32) diskOffer {
	var limit, total float64
	for _, o := range offers {
		limit += 2 * float64(o.free) / float64(len(offers))
	}
	for _, o := range offers {
		total += min(limit, float64(o.free))
	}
	// Unlike random numbers, multiples of the golden ratio spread even a few turns evenly.
	_, point := math.Modf(float64(turn) * math.Phi)
	for _, o := range offers {
		if point -= min(limit, float64(o.free)) / total; point < 0 {
			return o
		}
	}
	return offers[0] // rounding has left a rest
}
