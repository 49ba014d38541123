package csi

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/async"
)

// node serves CSI's node service. It is safe for concurrent use.
type node struct {
	spec.UnimplementedNodeServer
	id, driver string
	mountDir   string        // where the node's mount of the driver's directory is
	kubeletDir string        // the same path as on the host
	timeout    time.Duration // for an answer of a mount
	log        hclog.Logger

	targets async.KeyedLocks[string] // held while a target changes, but never while a mount is asked
	asking  async.KeyedLocks[string] // by target or reservation: held while a mount is asked
	// attaching is held from the check that a volume has no other target until it has this one.
	attaching async.KeyedLocks[string]
	// reserving is held from taking a reservation until its target exists, and during its release.
	reserving   async.KeyedLocks[string]
	unpublished chan struct{} // wakes keepReleased; may be nil
}

// mountTimeout is longer than a failover of the masters, and shorter than the kubelet waits.
const mountTimeout = 30 * time.Second

// origin says where a volume's files are.
type origin struct {
	cluster string // "" if any will do
	dynamic handle // the id of a dynamic volume
	static  string // or else the path in the cluster
	// movable says that the target is known to be this static volume's. If it shows another path,
	// an administrator has renamed its directory.
	movable bool

	reservation reservation // needed unless the target is read-only
	renews      bool        // the target is dead, and may have the reservation only if no other node has had it
}

func dynamicOrigin(h handle) origin {
	return origin{cluster: h.cluster, dynamic: h}
}

// dataPath returns the path of a dynamic volume's files from the driver's directory.
func dataPath(volume string) string { return path.Join(volumesDir, volume, dataDir) }

func parseOrigin(id string, attributes map[string]string) (origin, error) {
	h, dynamic := parseVolumeID(id)
	dir, static := attributes["path"]
	switch {
	case attributes[kubernetesPrefix+"ephemeral"] == "true": // any author of a pod could name any directory
		return origin{}, invalid("the driver has no inline volumes: use a PersistentVolumeClaim")
	case dynamic && static:
		return origin{}, invalid("the volumeHandle %s is that of a dynamic volume: give a static volume one without \":\"", id)
	case dynamic:
		return dynamicOrigin(h), nil
	case !static:
		return origin{}, notFound("the driver has not created a volume %.200q: a static volume needs the attribute \"path\" in volumeAttributes", id)
	case !path.IsAbs(dir) || slices.Contains(strings.Split(dir, "/"), "..") || strings.ContainsRune(dir, 0):
		return origin{}, invalid("the volume's path is %.200q, but must be an absolute path in the cluster without \"..\"", dir)
	}
	return origin{cluster: attributes["cluster"], static: path.Clean(dir)}, nil
}

// on returns the volume's path from the top of the node's mount.
func (o origin) on(mount cli.Mount) (string, error) {
	root := clusterPath(mount)
	if o.static == "" {
		return dataPath(o.dynamic.volume), o.dynamic.checkRoot(root)
	}
	below, inside := strings.CutPrefix(o.static, strings.TrimSuffix(root, "/")+"/")
	parts := strings.Split(below, "/")
	reserved := slices.Contains([]string{"", volumesDir, snapshotsDir, client.SnapshotDirName}, parts[0]) // these show many volumes
	inVolume := len(parts) > 2 && parts[0] == volumesDir && isFileName(parts[1]) && parts[2] == dataDir
	if !inside || reserved && !inVolume {
		return "", invalid("a static volume must be below %s, and either in %s or outside %s, %s and %s, but its path is %.200q",
			root, dataPath("NAME"), volumesDir, snapshotsDir, client.SnapshotDirName, o.static)
	}
	return below, nil
}

// resolve returns a path as the mount table spells it, without touching what is mounted there.
func resolve(name string) (string, error) {
	parent, err := filepath.EvalSymlinks(filepath.Dir(filepath.Clean(name)))
	return filepath.Join(parent, filepath.Base(name)), err
}

// checkTarget checks the arguments that all calls about a published volume have.
func checkTarget(id, target string) error {
	switch {
	case id == "":
		return invalid("the request has no volume id")
	case !filepath.IsAbs(target) || filepath.Clean(target) != strings.TrimSuffix(target, "/"):
		return invalid("the target %.200q is not a plain absolute path", target)
	}
	return nil
}

func (n *node) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: n.id}, nil
}

func (n *node) NodeGetCapabilities(context.Context, *spec.NodeGetCapabilitiesRequest) (*spec.NodeGetCapabilitiesResponse, error) {
	reply := &spec.NodeGetCapabilitiesResponse{}
	for _, t := range []spec.NodeServiceCapability_RPC_Type{
		spec.NodeServiceCapability_RPC_GET_VOLUME_STATS, spec.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	} {
		reply.Capabilities = append(reply.Capabilities, &spec.NodeServiceCapability{
			Type: &spec.NodeServiceCapability_Rpc{Rpc: &spec.NodeServiceCapability_RPC{Type: t}},
		})
	}
	return reply, nil
}

func (n *node) NodePublishVolume(ctx context.Context, r *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	if err := checkTarget(r.GetVolumeId(), r.GetTargetPath()); err != nil {
		return nil, err
	}
	attributes, err := mountAttributes(r.GetVolumeCapability())
	if err != nil {
		return nil, err
	}
	if r.GetReadonly() {
		attributes |= unix.MOUNT_ATTR_RDONLY
	}
	from, err := parseOrigin(r.GetVolumeId(), r.GetVolumeContext())
	if err != nil {
		return nil, err
	}
	target, err := resolve(r.GetTargetPath())
	if err != nil {
		return nil, failedPrecondition("%v: the plug-in needs the kubelet's directory at the same path as on the host", err)
	}
	alone := r.GetVolumeCapability().GetAccessMode().GetMode() == spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
	from.reservation = reservationFor(r.GetVolumeId(), r.GetVolumeCapability())
	if id, ours := n.recordedVolume(filepath.Dir(target)); ours && id == r.GetVolumeId() {
		from.movable = from.static != ""
	}
	if err = n.publish(ctx, from, target, attributes, alone); err == nil && from.movable {
		n.recordPath(target, from.static)
	}
	return &spec.NodePublishVolumeResponse{}, explainOnNode(err)
}

// publish binds a volume at a target, unless it is there. With alone, it must have no other target.
func (n *node) publish(ctx context.Context, from origin, target string, attributes uint64, alone bool) error {
	unlockReservation, err := n.lockReservation(ctx, from.reservation)
	if err != nil {
		return err
	}
	defer unlockReservation()
	b, err := n.prepare(ctx, from, target, attributes)
	if err != nil {
		return err
	}
	defer b.Close()
	if err := n.replaceIfDead(ctx, b, target); !errors.Is(err, errNotDead) {
		return err
	}
	unlockVolume, err := lock(ctx, &n.attaching, b.root)
	if err != nil {
		return err
	}
	defer unlockVolume()
	unlock, err := lock(ctx, &n.targets, target)
	if err != nil {
		return err
	}
	defer unlock()
	table, err := cli.MountTable()
	if err != nil {
		return err
	}
	if top, ok := topMount(table, target); ok {
		if b.succeeds(top) {
			return b.replace(target)
		}
		if err := b.checkSame(top); err != nil {
			return err
		}
		return b.reservation.record(target) // release 0.8.0 may have published it
	}
	isTarget := func(m cli.Mount) bool { return b.shows(m) && !strings.Contains(m.Dir, "/"+subPathsDir+"/") }
	if i := slices.IndexFunc(table, isTarget); alone && i >= 0 {
		return failedPrecondition("the volume is ReadWriteOncePod, and already published at %s: stop the pod that uses it", table[i].Dir)
	}
	if err := os.Mkdir(target, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err = b.attach(target, 0); err != nil {
		_ = unix.Rmdir(target) // otherwise NodeUnpublishVolume removes it
	}
	return err
}

// NodeUnpublishVolume makes no call to the mount, so it works while that is dead or frozen.
func (n *node) NodeUnpublishVolume(ctx context.Context, r *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := checkTarget(r.GetVolumeId(), r.GetTargetPath()); err != nil {
		return nil, err
	}
	target, err := resolve(r.GetTargetPath())
	if err == nil {
		err = n.unpublish(ctx, target)
	}
	return &spec.NodeUnpublishVolumeResponse{}, explainOnNode(ignoreMissing(err))
}

func (n *node) unpublish(ctx context.Context, target string) error {
	unlock, err := lock(ctx, &n.targets, target)
	if err != nil {
		return err
	}
	defer unlock()
	for { // a target that was bound again may have several mounts
		table, err := cli.MountTable()
		if err != nil {
			return err
		}
		top, ok := topMount(table, target)
		if !ok {
			break
		}
		if !top.IsCluster() || top.Root == "/" {
			return failedPrecondition("%s is a mount of %s that the driver has not made: unmount it by hand", target, top.Source)
		}
		if err := detach(target); err != nil {
			return err
		}
	}
	select {
	case n.unpublished <- struct{}{}:
	default:
	}
	err = unix.Rmdir(target)
	if errors.Is(err, fs.ErrExist) { // it is not empty
		return failedPrecondition("%s has files on the node's own disk, which the driver does not delete: move them away", target)
	}
	return os.NewSyscallError("rmdir "+target, err)
}

func (n *node) NodeGetVolumeStats(ctx context.Context, r *spec.NodeGetVolumeStatsRequest) (*spec.NodeGetVolumeStatsResponse, error) {
	if r.GetVolumeId() == "" || r.GetVolumePath() == "" {
		return nil, invalid("the request lacks the volume's id or its path")
	}
	table, err := cli.MountTable()
	if err != nil {
		return nil, explainOnNode(err)
	}
	target, _ := resolve(r.GetVolumePath()) // the table has no path that cannot be resolved
	top, _ := topMount(table, target)
	h, dynamic := parseVolumeID(r.GetVolumeId())
	root, same := strings.CutSuffix(clusterPath(top), "/"+dataPath(h.volume))
	if !top.IsCluster() || dynamic && (!same || h.checkRoot(root) != nil) {
		return nil, notFound("volume %.200q is not published at %.200q", r.GetVolumeId(), r.GetVolumePath())
	}
	st, err := n.statfs(ctx, target)
	if isGone(err) {
		return nil, missingVolume(clusterPath(top))
	}
	if err != nil {
		return nil, explainOnNode(err)
	}
	bytes := func(blocks uint64) int64 { return int64(blocks) * int64(st.Frsize) }
	usage := &spec.VolumeUsage{Unit: spec.VolumeUsage_BYTES, Total: bytes(st.Blocks), Used: bytes(st.Blocks - st.Bfree), Available: bytes(st.Bavail)}
	return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{usage}}, nil
}
