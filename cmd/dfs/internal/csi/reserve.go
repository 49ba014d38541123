package csi

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
)

// Kubernetes does not keep a second node from a ReadWriteOnce volume that needs no attaching, and
// cannot stop a node that it has given up. So the node's mount holds a reservation while the volume
// has a writable target there (docs/design/csi.md).

// reservationsDir has the links of the reservations. No volume can have its name.
const reservationsDir = volumesDir + "/.reservations"

// reservation is the key of a volume's reservation, or 0 if a target needs none.
type reservation uint64

func (r reservation) String() string { return client.ReservationName(uint64(r)) }

// reservationFor returns the reservation that a writable target of a volume needs.
func reservationFor(id string, c *spec.VolumeCapability) reservation {
	if c.GetAccessMode().GetMode() == spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER {
		return 0
	}
	sum := sha256.Sum256([]byte(id))
	return reservation(binary.BigEndian.Uint64(sum[:]))
}

// take reserves the directory dir for the mount whose top is top. Both are descriptors.
func (r reservation) take(top, dir int, renew bool) error {
	if err := unix.Mkdirat(top, reservationsDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return os.NewSyscallError("mkdir "+reservationsDir, err)
	}
	err := fusefs.Reserve(fmt.Sprintf("/proc/self/fd/%d", dir), reservationsDir, uint64(r), renew)
	switch {
	case isReserved(err):
		holder, unknown := os.Readlink(fmt.Sprintf("/proc/self/fd/%d/%s/%s", top, reservationsDir, r))
		if unknown != nil {
			return aborted("another node is taking or releasing the volume")
		}
		return failedPrecondition("only one node may write to the volume, and the mount of %s has it: stop the pods that use it there; "+
			"if that node is lost but still reaches dfs, shut it down, or run 'dfs admin expel client %[1]s'", path.Base(holder))
	case wasTakenOver(err):
		return failedPrecondition("only one node may write to the volume, and another has had it since this pod started: delete the pod")
	case errors.Is(err, client.ErrUnsupported):
		return unavailable("the node's mount is too old to reserve the volume: complete the driver's upgrade")
	}
	return err
}

// reservationAttribute returns the attribute that has a target's reservation, on the kubelet's
// directory above it. The kubelet does not store the access mode.
func reservationAttribute(target string) (dir, name string) {
	return filepath.Dir(target), "trusted.dfs.csi.reservation." + filepath.Base(target)
}

// record stores that a target needs the reservation, or that it needs none.
func (r reservation) record(target string) error {
	dir, name := reservationAttribute(target)
	if r == 0 {
		if err := unix.Removexattr(dir, name); !lacksAttribute(err) {
			return os.NewSyscallError("removexattr "+dir, err)
		}
		return nil
	}
	return os.NewSyscallError("setxattr "+dir, unix.Setxattr(dir, name, binary.BigEndian.AppendUint64(nil, uint64(r)), 0))
}

// recordedReservation returns what record has stored.
func recordedReservation(target string) (reservation, error) {
	var key [8]byte
	dir, name := reservationAttribute(target)
	if _, err := unix.Getxattr(dir, name, key[:]); err != nil && !lacksAttribute(err) {
		return 0, os.NewSyscallError("getxattr "+dir, err)
	}
	return reservation(binary.BigEndian.Uint64(key[:])), nil
}

// releaseInterval is how soon a failed release is repeated.
const releaseInterval = 5 * time.Second

// keepReleased calls releaseUnused until ctx ends. NodeUnpublishVolume cannot, because it must not
// wait for the mount.
func (n *node) keepReleased(ctx context.Context) {
	for reported := false; ; {
		err := n.releaseUnused(ctx)
		if err != nil && !reported && ctx.Err() == nil {
			n.log.Warn("cannot release the volumes that no pod uses; other nodes may have to wait for them", "error", plain(err))
		}
		reported = err != nil
		select {
		case <-n.unpublished:
		case <-time.After(releaseInterval):
		case <-ctx.Done():
			return
		}
	}
}

// releaseUnused ends the mount's reservations that no target needs.
func (n *node) releaseUnused(ctx context.Context) error {
	table, err := cli.MountTable()
	mount, missing := n.mount(table)
	if err != nil || missing != nil {
		return err
	}
	held, err := ask(ctx, n, mount.Dir, func() ([]uint64, error) { return fusefs.Reserved(mount.Dir) }, func([]uint64) {})
	if len(held) == 0 {
		if errors.Is(err, client.ErrUnsupported) {
			return nil
		}
		return err
	}
	needed, err := neededReservations()
	for _, key := range held {
		if err == nil && !needed[reservation(key)] {
			err = n.releaseIfUnused(ctx, mount, reservation(key))
		}
	}
	return err
}

// neededReservations returns those of all targets, including dead ones.
func neededReservations() (map[reservation]bool, error) {
	table, err := cli.MountTable()
	needed := map[reservation]bool{}
	for _, m := range table {
		if m.IsCluster() {
			r, err := recordedReservation(m.Dir)
			if err != nil {
				return nil, err
			}
			needed[r] = true
		}
	}
	return needed, err
}

// releaseIfUnused looks at the targets again, because the volume may just have been published.
func (n *node) releaseIfUnused(ctx context.Context, mount cli.Mount, r reservation) error {
	unlock, err := n.lockReservation(ctx, r)
	if err != nil {
		return err
	}
	defer unlock()
	if needed, err := neededReservations(); err != nil || needed[r] {
		return err
	}
	_, err = ask(ctx, n, r.String(), func() (none struct{}, _ error) { return none, fusefs.Unreserve(mount.Dir, uint64(r)) }, func(struct{}) {})
	return err
}

// lockReservation keeps a reservation from being released until unlock is called.
func (n *node) lockReservation(ctx context.Context, r reservation) (unlock func(), err error) {
	if r == 0 {
		return func() {}, nil
	}
	return lock(ctx, &n.reserving, r.String())
}
