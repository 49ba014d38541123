package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"

	"dfs/internal/auth"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master/backup"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/service/accessrecord"
	"dfs/master/internal/service/group"
	"dfs/master/internal/state/rebuild"
	"dfs/master/internal/state/schema"
	"dfs/master/kv"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// Prepare verifies a backup file and puts it into a data directory, for Finish. without
// lists the chunkservers that are permanently lost. keyFile is for backup.Decrypt. The copy in the
// directory is not encrypted, so the master needs no private key.
func Prepare(ctx context.Context, dir, file string, keyFile []byte, without []dfs.ServerID) (h backup.Header, err error) {
	in, err := openBackup(ctx, file, keyFile)
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, in.file.Close()) }()
	if err := datadir.PutBackup(dir, in.Cluster, without, in.plain); err != nil {
		return h, err
	}
	return in.Header, nil
}

// openedBackup is a backup file that has been verified, including its key-value pairs.
type openedBackup struct {
	*backup.File
	file  *os.File
	plain *io.SectionReader
}

func openBackup(ctx context.Context, name string, keyFile []byte) (_ *openedBackup, err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "backup %s is not a regular file", name)
	}
	b := &openedBackup{file: f}
	stored := io.NewSectionReader(f, 0, info.Size())
	if b.plain, err = backup.Decrypt(stored, keyFile); err == nil {
		b.File, err = backup.Open(b.plain, b.plain.Size())
	}
	if err != nil {
		return nil, dfserr.Errorf(dfserr.Sentinel(err), "backup %s: %s", name, dfserr.Words(err))
	}
	b.Encrypted = b.plain != stored
	if _, _, _, err := rebuild.BackupCounters(b.pairs(ctx), fsm.CheckKnownLevel); err != nil {
		return nil, fmt.Errorf("backup %s: %w", name, err)
	}
	return b, nil
}

// pairs returns the backup's key-value pairs. Iterating verifies them.
func (b *openedBackup) pairs(ctx context.Context) rebuild.Pairs {
	return func(fn func(key, value []byte) error) error {
		_, err := kv.ReadStream(ctx, b.State(), func(_ kv.StreamInfo, key, value []byte) error { return fn(key, value) })
		return err
	}
}

// Host is what a restore needs of its master's configuration. See master.Config.
type Host struct {
	Logger     hclog.Logger
	Listen     string
	Network    rpc.Network
	Faults     rpc.FaultFunc
	Deployment dfs.Deployment
	LogFS      vfs.FS
	Configured []conf.Given
}

// configured returns the value of a cluster setting in the master's configuration, or "".
func (h *Host) configured(name string) (value string) {
	for _, g := range h.Configured {
		if g.Name == name {
			value = g.Value
		}
	}
	return value
}

// Finish creates the initial Raft log in a directory that Restore has prepared. It first
// takes the inventory of all chunkservers, and listens on the master's address meanwhile. It can be
// repeated after an error or a cancellation.
func Finish(ctx context.Context, cfg *Host, dir *datadir.Dir, authority *pki.Authority) error {
	log := cfg.Logger
	b, err := openBackup(ctx, filepath.Join(dir.Path(), datadir.BackupFile), nil)
	if err != nil {
		return err
	}
	defer func() { _ = b.file.Close() }() // nothing was written
	if b.Cluster != dir.Identity.Cluster {
		return dfserr.Errorf(dfserr.ErrWrongCluster, "%s belongs to cluster %s, but the directory belongs to cluster %s",
			datadir.BackupFile, b.Cluster, dir.Identity.Cluster)
	}
	log.Info("restoring from a backup", "cluster", b.Cluster.String(), "created", b.Time, "index", uint64(b.Index))
	granted, err := rebuild.NewAccess(b.pairs(ctx), uint64(b.Index), cfg.configured(schema.BackupRecipients))
	if err != nil {
		return err
	}
	members := &restoringMembers{Authority: authority, deployment: cfg.Deployment}
	var guard *auth.Guard
	if authority != nil {
		guard = authority.Guard
		if err := members.createToken(dir.Path()); err != nil {
			return err
		}
		defer members.removeToken()
	}
	pool := rpc.NewPool(cfg.Network, authority.PoolOptions(rpc.PoolOptions{Faults: cfg.Faults, Deployment: &cfg.Deployment}))
	defer pool.Close()
	former, err := rebuild.BackupMasters(b.pairs(ctx))
	if err != nil {
		return err
	}
	scratch, err := NewScratch(dir.Path())
	if err != nil {
		return err
	}
	defer func() { _ = scratch.Close() }() // its contents are no longer needed
	inventory, err := New(Config{
		OtherMasters: func(ctx context.Context) []string { return otherMasters(ctx, pool, cfg.Listen, former) },
		Cluster:      b.Cluster, Pool: pool, Log: log.Named("restore"), Backup: b.pairs(ctx), Index: b.Index, Without: dir.Identity.Without,
		CheckIdentity: pki.CheckServerIdentity, Scratch: scratch, Access: granted, Sealer: accessrecord.NewSealer(authority, b.Cluster), Guard: guard,
	})
	if err != nil {
		return err
	}
	members.inventory = inventory
	stop, err := serveInventory(ctx, cfg, inventory, members)
	if err != nil {
		return err
	}
	defer stop()
	how, err := inventory.Take(ctx)
	if err != nil {
		return err
	}
	state, err := how.State(b.pairs(ctx), fsm.Preserve)
	if err != nil {
		return err
	}
	log.Info("building the restored metadata", "plan", how.String())
	logFS := cfg.LogFS
	if logFS == nil {
		disk, err := vfs.OS(dir.Path())
		if err != nil {
			return err
		}
		defer func() { _ = disk.Close() }() // what was written is synced
		logFS = disk
	}
	// Remove what an interrupted attempt has left.
	if err := errors.Join(removeTree(logFS, datadir.LogDir), os.RemoveAll(dir.StatePath())); err != nil {
		return err
	}
	err = raftlog.Begin(ctx, logFS, datadir.LogDir, fmt.Sprintf("%016x", dir.Identity.Node), how.Index, func(w io.Writer) error {
		_, err := kv.EncodeStream(w, b.Cluster, how.Index, state)
		return err
	})
	if err != nil {
		return err
	}
	if err := dir.MarkRestored(); err != nil {
		return err
	}
	log.Info("master restored", "unknown_chunks", len(how.Unknown))
	return nil
}

// otherMasters returns the addresses among addrs at which another master answers. That includes a
// master that is being restored and therefore has no health service.
func otherMasters(ctx context.Context, pool *rpc.Pool, listen string, addrs []string) []string {
	return slices.DeleteFunc(slices.Clone(addrs), func(addr string) bool {
		conn, err := pool.Get(addr)
		if err != nil || group.Hostless(addr) || group.Reaches(ctx, addr, listen) {
			return true
		}
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		return err != nil && !errors.Is(err, dfserr.ErrUnsupported)
	})
}

// removeTree removes a file or directory recursively. A missing one is not an error.
func removeTree(fsys vfs.FS, name string) error {
	info, err := fsys.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && info.IsDir() {
		entries, err := fsys.ReadDir(name)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := removeTree(fsys, name+"/"+e.Name()); err != nil {
				return err
			}
		}
	}
	return errors.Join(err, fsys.Remove(name))
}

// serveInventory serves chunkservers on the master's address, and tells clients to retry later.
func serveInventory(ctx context.Context, cfg *Host, inventory *Inventory, members *restoringMembers) (stop func(), err error) {
	lis, err := cfg.Network.Listen(ctx, cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", cfg.Listen, err)
	}
	options := members.ServerOptions(rpc.ServerOptions{Logger: cfg.Logger, Deployment: cfg.Deployment})
	server := rpc.NewServer(options)
	later := refusingDesc(func() error {
		if missing := inventory.Missing(); missing != "" {
			if members.Authority != nil {
				missing += " (" + members.advice() + ")"
			}
			return dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup and is waiting for chunkservers %s",
				missing)
		}
		return dfserr.Errorf(dfserr.ErrSafeMode,
			"the master is being restored from a backup and is comparing it with the chunkservers' replicas")
	})
	server.RegisterService(later, nil)
	dfsv1.RegisterClusterServer(server, inventory)
	if members.Authority != nil {
		dfsv1.RegisterMembersServer(server, members)
	}
	rpc.RegisterCalls(server, options, rpc.CallService{Desc: later})
	served := make(chan error, 1)
	go func() { served <- server.Serve(lis) }()
	return func() {
		server.Stop()
		<-served // it ends because it was stopped
	}, nil
}

// refusingDesc returns a client service that fails every call with the error from why.
func refusingDesc(why func() error) *grpc.ServiceDesc {
	desc := dfsv1.Master_ServiceDesc
	desc.HandlerType = nil
	desc.Methods = slices.Clone(desc.Methods)
	for i := range desc.Methods {
		desc.Methods[i].Handler = func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
			return nil, dfserr.ToStatus(why())
		}
	}
	desc.Streams = slices.Clone(desc.Streams)
	for i := range desc.Streams {
		desc.Streams[i].Handler = func(any, grpc.ServerStream) error { return why() } // the interceptor converts it to a status
	}
	return &desc
}
