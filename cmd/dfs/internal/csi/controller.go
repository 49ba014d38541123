package csi

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/types/known/timestamppb"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/rpc"
	"dfs/internal/wording"
)

// controller serves CSI's controller service. It is safe for concurrent use.
type controller struct {
	spec.UnimplementedControllerServer
	log       hclog.Logger
	life      context.Context // ends with close
	stop      context.CancelFunc
	tasks     sync.WaitGroup
	volumes   async.KeyedLocks[string]
	snapshots async.KeyedLocks[string]

	// These are the methods of Credentials, or nil.
	kubernetes                     func(context.Context) (string, error)
	volumeHolders, snapshotHolders holdersFunc

	mu        sync.Mutex // guards the fields below, and creation.totals
	store     *store     // nil until the controller has connected
	dialErr   error      // why it has not
	refusal   error      // nil unless the masters have refused its login since then
	creations map[string]*creation
}

// creation is the work for CreateVolume, which can outlast the call. A failed one stays in
// controller.creations until a call has reported it.
type creation struct {
	order  order
	totals *client.RestoreTotals // nil unless it has begun to copy
	done   chan struct{}
	size   int64 // valid after done
	err    error // likewise
}

func newController(log hclog.Logger) *controller {
	c := &controller{log: log, dialErr: errors.New("it has just started"), creations: map[string]*creation{}}
	c.life, c.stop = context.WithCancel(context.Background())
	return c
}

// connect dials in the background until that succeeds, and then runs keep. Meanwhile calls fail
// with the reason, which Kubernetes shows among the events of the claim.
func (c *controller) connect(dial func(context.Context) (*store, error), keep func(context.Context, *client.Client)) {
	c.tasks.Go(func() {
		for pause := (rpc.Backoff{First: time.Second, Last: 30 * time.Second}); ; {
			s, err := dial(c.life)
			c.mu.Lock()
			c.store, c.dialErr = s, err
			c.mu.Unlock()
			if err == nil {
				c.log.Info("connected", "cluster", s.c.ClusterID().String(), "dir", s.root)
				c.tasks.Go(func() { c.keepSwept(s) })
				keep(c.life, s.c)
				return
			}
			if c.life.Err() == nil {
				c.log.Error("cannot connect to the cluster", "error", err)
			}
			if pause.Wait(c.life) != nil {
				return
			}
		}
	})
}

// close interrupts the creations. No call may be running.
func (c *controller) close() error {
	c.stop()
	c.tasks.Wait()
	if c.store == nil {
		return nil
	}
	return c.store.c.Close()
}

func (c *controller) connected() (*store, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.store == nil {
		return nil, unavailable("the controller is not connected to the cluster: %v", c.dialErr)
	}
	return c.store, nil
}

// loginCheckInterval is how soon an idle controller notices that it was expelled.
const loginCheckInterval = 30 * time.Second

// watchLogin calls checkLogin until the controller is closed.
func (c *controller) watchLogin() {
	for async.Sleep(c.life, loginCheckInterval) == nil {
		c.checkLogin()
	}
}

// checkLogin records whether the masters accept the login. An outage changes nothing.
func (c *controller) checkLogin() {
	s, err := c.connected()
	if err != nil {
		return
	}
	if _, err = s.c.Admin().QuotasAbove(c.life, s.root); err == nil || isRefusedLogin(err) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.refusal = s.explain(err)
	}
}

// ready says why the controller cannot serve, if it cannot.
func (c *controller) ready() error {
	if _, err := c.connected(); err != nil {
		return plain(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return plain(c.refusal)
}

// lock waits for the other calls about a volume or a snapshot.
func lock(ctx context.Context, locks *async.KeyedLocks[string], name string) (unlock func(), err error) {
	if unlock, err = locks.Lock(ctx, name); err != nil {
		return nil, aborted("another operation on %s is still running", name)
	}
	return unlock, nil
}

func (c *controller) ControllerGetCapabilities(context.Context, *spec.ControllerGetCapabilitiesRequest) (*spec.ControllerGetCapabilitiesResponse, error) {
	reply := &spec.ControllerGetCapabilitiesResponse{}
	for _, t := range []spec.ControllerServiceCapability_RPC_Type{
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		spec.ControllerServiceCapability_RPC_CLONE_VOLUME,
		spec.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		spec.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	} {
		reply.Capabilities = append(reply.Capabilities, &spec.ControllerServiceCapability{
			Type: &spec.ControllerServiceCapability_Rpc{Rpc: &spec.ControllerServiceCapability_RPC{Type: t}},
		})
	}
	return reply, nil
}

func (c *controller) CreateVolume(ctx context.Context, r *spec.CreateVolumeRequest) (*spec.CreateVolumeResponse, error) {
	o, err := parseOrder(r)
	if err != nil {
		return nil, err
	}
	s, err := c.connected()
	if err != nil {
		return nil, err
	}
	if o.kubernetes, err = c.kubernetesID(ctx); err != nil {
		return nil, err
	}
	for {
		work := c.begin(s, o)
		select {
		case <-work.done:
		case <-ctx.Done():
			return nil, c.unfinished(s, work, ctx.Err())
		}
		c.forget(work)
		switch {
		case work.order != o: // it had only the same name
		case work.err != nil:
			return nil, s.explain(work.err)
		default:
			volume := &spec.Volume{VolumeId: s.handle(o.name, "").String(), CapacityBytes: work.size, ContentSource: r.GetVolumeContentSource()}
			return &spec.CreateVolumeResponse{Volume: volume}, nil
		}
	}
}

// begin returns the creation for the order's name, which it starts if there is none.
func (c *controller) begin(s *store, o order) *creation {
	c.mu.Lock()
	defer c.mu.Unlock()
	if work := c.creations[o.name]; work != nil {
		return work
	}
	work := &creation{order: o, done: make(chan struct{})}
	c.creations[o.name] = work
	c.tasks.Go(func() {
		defer close(work.done)
		unlock, err := lock(c.life, &c.volumes, o.name)
		if work.err = err; err != nil {
			return
		}
		defer unlock()
		work.size, work.err = s.create(c.life, o, func(t client.RestoreTotals) {
			c.mu.Lock()
			defer c.mu.Unlock()
			work.totals = &t
		})
		if work.err == nil {
			c.forget(work) // a later call finds the volume itself
		}
	})
	return work
}

func (c *controller) forget(work *creation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.creations[work.order.name] == work {
		delete(c.creations, work.order.name)
	}
}

// unfinished returns the answer to a call that cannot wait for its creation.
func (c *controller) unfinished(s *store, work *creation, cause error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := work.totals; t != nil {
		return aborted("the volume is still being copied from its source, and has %s with %s so far; no action is needed",
			wording.Count(t.Files, "file"), wording.Size(t.Copied+t.Adopted))
	}
	return s.explain(cause)
}

// restoredFrom returns the volumes that are being copied from a snapshot.
func (c *controller) restoredFrom(id string) (volumes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, work := range c.creations {
		select {
		case <-work.done:
		default:
			if work.order.recipe.Snapshot == id {
				volumes = append(volumes, name)
			}
		}
	}
	return volumes
}

// onVolume runs fn while it holds the lock of a dynamic volume.
func (c *controller) onVolume(ctx context.Context, id string, fn func(s *store, volume string) error) error {
	if id == "" {
		return invalid("the request has no volume id")
	}
	s, err := c.connected()
	if err != nil {
		return err
	}
	volume, err := s.ownVolume(id)
	if err != nil {
		return err
	}
	unlock, err := lock(ctx, &c.volumes, volume)
	if err != nil {
		return err
	}
	defer unlock()
	return s.explain(fn(s, volume))
}

// storeFor returns the store in which to delete a volume or snapshot. To report success for one of
// another cluster or directory would make Kubernetes forget data that still exists.
func (c *controller) storeFor(h handle) (*store, error) {
	s, err := c.connected()
	if err != nil {
		return nil, err
	}
	if h.cluster != s.c.ClusterID().String() {
		return nil, failedPrecondition("cannot delete %s: %s", h, otherCluster(h.cluster, s.c.ClusterID()))
	}
	return s, h.checkRoot(s.root)
}

func (c *controller) DeleteVolume(ctx context.Context, r *spec.DeleteVolumeRequest) (*spec.DeleteVolumeResponse, error) {
	if r.GetVolumeId() == "" {
		return nil, invalid("the request has no volume id")
	}
	h, dynamic := parseVolumeID(r.GetVolumeId())
	if !dynamic {
		return &spec.DeleteVolumeResponse{}, nil // the files of a static volume stay
	}
	if _, err := c.storeFor(h); err != nil {
		return nil, err
	}
	return &spec.DeleteVolumeResponse{}, c.onVolume(ctx, r.GetVolumeId(), func(s *store, volume string) error {
		data, err := s.volumeProvenance(ctx, volume)
		if err != nil {
			return err
		}
		if err := c.checkDeletion(ctx, persistentVolumes(c.volumeHolders), h, data); err != nil {
			return err
		}
		c.log.Info("deleting a volume", "volume", volume, "dir", s.dir(volume))
		return s.delete(ctx, volume)
	})
}

func (c *controller) ControllerExpandVolume(ctx context.Context, r *spec.ControllerExpandVolumeRequest) (*spec.ControllerExpandVolumeResponse, error) {
	want, err := parseRange(r.GetCapacityRange())
	if err == nil && want == (sizeRange{}) {
		err = invalid("the request has no size")
	}
	if err == nil && r.GetVolumeCapability() != nil {
		_, err = mountAttributes(r.GetVolumeCapability())
	}
	if err != nil {
		return nil, err
	}
	reply := &spec.ControllerExpandVolumeResponse{}
	return reply, c.onVolume(ctx, r.GetVolumeId(), func(s *store, volume string) (err error) {
		reply.CapacityBytes, err = s.expand(ctx, volume, want)
		return err
	})
}

func (c *controller) ValidateVolumeCapabilities(ctx context.Context, r *spec.ValidateVolumeCapabilitiesRequest) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	if len(r.GetVolumeCapabilities()) == 0 {
		return nil, checkCapabilities(nil)
	}
	if err := c.onVolume(ctx, r.GetVolumeId(), func(s *store, volume string) error {
		_, err := s.open(ctx, volume)
		return err
	}); err != nil {
		return nil, err
	}
	if err := checkCapabilities(r.GetVolumeCapabilities()); err != nil {
		return &spec.ValidateVolumeCapabilitiesResponse{Message: plain(err).Error()}, nil
	}
	confirmed := &spec.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: r.GetVolumeCapabilities()}
	return &spec.ValidateVolumeCapabilitiesResponse{Confirmed: confirmed}, nil
}

func (c *controller) CreateSnapshot(ctx context.Context, r *spec.CreateSnapshotRequest) (*spec.CreateSnapshotResponse, error) {
	if r.GetName() == "" {
		return nil, invalid("the request has no name")
	}
	for key := range r.GetParameters() {
		if !strings.HasPrefix(key, kubernetesPrefix) {
			return nil, invalid("the VolumeSnapshotClass has the parameter %.100q: remove it, because the driver has none", key)
		}
	}
	kubernetes, err := c.kubernetesID(ctx)
	if err != nil {
		return nil, err
	}
	name := fileName(r.GetName())
	unlock, err := lock(ctx, &c.snapshots, name)
	if err != nil {
		return nil, err
	}
	defer unlock()
	reply := &spec.CreateSnapshotResponse{}
	return reply, c.onVolume(ctx, r.GetSourceVolumeId(), func(s *store, volume string) error {
		taken, size, err := s.takeSnapshot(ctx, volume, name, kubernetes)
		reply.Snapshot = &spec.Snapshot{
			SnapshotId: s.handle(volume, name).String(), SourceVolumeId: r.GetSourceVolumeId(),
			SizeBytes: size, CreationTime: timestamppb.New(taken.Time), ReadyToUse: true,
		}
		return err
	})
}

func (c *controller) DeleteSnapshot(ctx context.Context, r *spec.DeleteSnapshotRequest) (*spec.DeleteSnapshotResponse, error) {
	if r.GetSnapshotId() == "" {
		return nil, invalid("the request has no snapshot id")
	}
	h, ok := parseSnapshotID(r.GetSnapshotId())
	if !ok {
		return &spec.DeleteSnapshotResponse{}, nil // no such snapshot can exist
	}
	s, err := c.storeFor(h)
	if err != nil {
		return nil, err
	}
	unlock, err := lock(ctx, &c.snapshots, h.snapshot)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if volumes := c.restoredFrom(r.GetSnapshotId()); len(volumes) > 0 {
		return nil, failedPrecondition("the snapshot is being copied into %s, and can be deleted after that", strings.Join(volumes, ", "))
	}
	data, err := s.snapshotProvenance(ctx, h.volume, h.snapshot)
	if err != nil {
		return nil, s.explain(err)
	}
	if err := c.checkDeletion(ctx, snapshotContents(c.snapshotHolders), h, data); err != nil {
		return nil, err
	}
	c.log.Info("deleting a snapshot", "snapshot", h.snapshot, "volume", h.volume)
	return &spec.DeleteSnapshotResponse{}, s.explain(s.deleteSnapshot(ctx, h.volume, h.snapshot))
}
