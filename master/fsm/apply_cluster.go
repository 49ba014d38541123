package fsm

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// MaxClientText bounds a client's description of itself, in bytes.
const MaxClientText = 1024

// openSession creates a session whose id is the entry's index. A repeated nonce returns the session
// that it created before.
func (o op) openSession(r *dfsv1.OpenSessionCommand) (*dfsv1.Result, error) {
	if len(r.GetClient()) > MaxClientText {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "client text of %d bytes, the limit is %d", len(r.GetClient()), MaxClientText)
	}
	nonceKey := schema.AppendID(nil, schema.KindNonce, r.GetNonce())
	if r.GetNonce() != 0 {
		v, err := o.t.load(nonceKey)
		if err != nil {
			return nil, err
		}
		if known, ok := v.(*dfsv1.NonceRecord); ok {
			return &dfsv1.Result{Session: known.GetSession()}, nil
		}
	}
	id := dfs.SessionID(o.env.Index)
	o.t.dirty.set(schema.AppendSessionKey(nil, id), &dfsv1.SessionRecord{
		Client: r.GetClient(), CreatedAtNs: o.env.Now, TtlNs: r.GetTtlNs(), Nonce: r.GetNonce(), Caches: r.GetCaches(), Member: r.GetMember(),
		Software: r.GetSoftware(), Mirror: r.GetMirror(),
	})
	if r.GetNonce() != 0 {
		o.t.dirty.set(nonceKey, &dfsv1.NonceRecord{Session: uint64(id)})
	}
	return &dfsv1.Result{Session: uint64(id), Created: true}, nil
}

// endSession deletes a session with its locks and cached replies. It succeeds if the session does
// not exist. If there are too many locks for one command it releases only some, and the session's
// own commands are refused from then on. An heir gets the locks instead (apply_heir.go).
func (o op) endSession(r *dfsv1.EndSessionCommand) (*dfsv1.Result, error) {
	id := dfs.SessionID(r.GetSession())
	s, err := o.t.Session(id)
	if err != nil || s == nil {
		return &dfsv1.Result{}, err
	}
	heir, err := o.t.heirOf(id, s, dfs.SessionID(r.GetHeir()))
	if err != nil {
		return nil, err
	}
	more, err := locks.EndSession(o.t, id, heir, func() bool { return o.t.dirty.bytes >= maxUnlockBytes })
	if err != nil {
		return nil, err
	}
	if more {
		o.t.setSession(id, func(s *dfsv1.SessionRecord) { s.Ending, s.Heir = true, uint64(heir) })
		return &dfsv1.Result{More: true}, nil
	}
	if err := o.keepOrphans(r.GetKeep(), 1); err != nil {
		return nil, err
	}
	if heir != 0 {
		o.t.setSession(heir, func(h *dfsv1.SessionRecord) { h.Origin = uint64(min(OriginOf(heir, h), OriginOf(id, s))) })
	}
	prefix := schema.AppendID(nil, schema.KindReply, uint64(id))
	var keys [][]byte
	err = o.t.scan(prefix, nil, func(suffix []byte, _ any) bool {
		keys = append(keys, append(append([]byte(nil), prefix...), suffix...))
		return true
	})
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		o.t.dirty.set(key, nil)
	}
	if s.GetNonce() != 0 {
		o.t.dirty.set(schema.AppendID(nil, schema.KindNonce, s.GetNonce()), nil)
	}
	o.t.dirty.set(schema.AppendSessionKey(nil, id), nil)
	return &dfsv1.Result{}, nil
}

// server registers a chunkserver, or updates its address, rack or class.
func (o op) server(r *dfsv1.ServerCommand) (*dfsv1.Result, error) {
	id := dfs.ServerID(r.GetServer())
	if id == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "chunkserver 0")
	}
	if len(r.GetAddr())+len(r.GetRack()) > MaxClientText {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "address and rack of %d bytes, the limit is %d", len(r.GetAddr())+len(r.GetRack()), MaxClientText)
	}
	known, err := o.t.Server(id)
	if err != nil {
		return nil, err
	}
	record := &dfsv1.ServerRecord{Addr: r.GetAddr(), Rack: r.GetRack(), Class: r.GetClass(), Machine: r.GetMachine(), FirstSeenNs: o.env.Now}
	if known != nil {
		record.FirstSeenNs = known.GetFirstSeenNs()
		record.Draining = known.GetDraining() && r.GetAddr() != ""
		if r.GetAddr() != "" {
			record.Noted = known.GetNoted()
			record.PowerFailedAt, record.DisksChangedAt, record.WorkingDisks = known.GetPowerFailedAt(), known.GetDisksChangedAt(), known.GetWorkingDisks()
			record.AbsentDisks, record.AbsentSince, record.AbsentNoted = known.GetAbsentDisks(), known.GetAbsentSince(), known.GetAbsentNoted()
		}
	}
	o.t.dirty.set(schema.AppendServerKey(nil, id), record)
	return &dfsv1.Result{Created: known == nil}, nil
}

// master registers, updates or removes a master. A removed id can never return: what the other
// masters know about its log would be wrong for a new master with that id.
func (o op) master(r *dfsv1.MasterCommand) (*dfsv1.Result, error) {
	if r.GetMaster() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "master 0")
	}
	if size := proto.Size(r.GetRecord()); size > MaxClientText {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "the record of a master has %d bytes, the limit is %d", size, MaxClientText)
	}
	key := schema.AppendMasterKey(nil, r.GetMaster())
	v, err := o.t.load(key)
	if err != nil {
		return nil, err
	}
	o.t.cache.masters.changedAt.Store(uint64(o.t.index))
	known, _ := v.(*dfsv1.MasterRecord)
	switch {
	case r.GetRecord() == nil && known == nil:
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "master %016x", r.GetMaster())
	case r.GetRecord() == nil:
		o.t.dirty.set(key, &dfsv1.MasterRecord{Name: known.GetName(), Removed: true})
	case known.GetRemoved():
		return nil, dfserr.Errorf(dfserr.ErrServerConflict, "master %016x was removed from this cluster", r.GetMaster())
	default:
		record := proto.CloneOf(r.GetRecord())
		record.Removed = false
		o.t.dirty.set(key, record)
	}
	return &dfsv1.Result{Created: known == nil}, nil
}

// serverEvent dates what may have made a chunkserver lose data. It skips one that was forgotten.
func (o op) serverEvent(r *dfsv1.ServerEventCommand) error {
	id := dfs.ServerID(r.GetServer())
	known, err := o.t.Server(id)
	if err != nil || known.GetAddr() == "" {
		return err
	}
	record := proto.CloneOf(known)
	if r.GetPowerFailed() {
		record.PowerFailedAt = uint64(o.t.index)
	}
	if r.GetDisksChanged() || r.GetWorkingDisks() < known.GetWorkingDisks() {
		record.DisksChangedAt = uint64(o.t.index)
	}
	if !slices.Equal(r.GetAbsentDisks(), known.GetAbsentDisks()) {
		record.AbsentDisks, record.AbsentSince = r.GetAbsentDisks(), uint64(o.t.index)
		if len(known.GetAbsentDisks()) == 0 {
			record.AbsentNoted = known.GetNoted()
		}
	}
	record.WorkingDisks = r.GetWorkingDisks()
	o.t.dirty.set(schema.AppendServerKey(nil, id), record)
	return nil
}

// drain starts or cancels the draining of a chunkserver.
func (o op) drain(r *dfsv1.DrainCommand) (*dfsv1.Result, error) {
	id := dfs.ServerID(r.GetServer())
	known, err := o.t.Server(id)
	if err != nil {
		return nil, err
	}
	if known.GetAddr() == "" {
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "drain chunkserver %s", id)
	}
	if known.GetDraining() != r.GetDraining() {
		record := proto.CloneOf(known)
		record.Draining = r.GetDraining()
		o.t.dirty.set(schema.AppendServerKey(nil, id), record)
	}
	return &dfsv1.Result{}, nil
}

// recordServerIndexes records the highest index that each chunkserver has persisted on its disks.
// It skips chunkservers that were forgotten.
func (o op) recordServerIndexes(r *dfsv1.NotedCommand) (*dfsv1.Result, error) {
	if len(r.GetNotes()) > maxItems {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "recorded indexes of %d chunkservers, the limit is %d", len(r.GetNotes()), maxItems)
	}
	for _, n := range r.GetNotes() {
		id := dfs.ServerID(n.GetServer())
		known, err := o.t.Server(id)
		if err != nil {
			return nil, err
		}
		if known.GetAddr() != "" && n.GetIndex() > known.GetNoted() {
			record := proto.CloneOf(known)
			record.Noted = n.GetIndex()
			o.t.dirty.set(schema.AppendServerKey(nil, id), record)
		}
	}
	return &dfsv1.Result{}, nil
}

// settings replaces or deletes the records of settings.
func (o op) settings(r *dfsv1.SettingsCommand) (*dfsv1.Result, error) {
	size := 0
	for _, c := range r.GetChanges() {
		if c.GetName() == "" {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "a setting without a name")
		}
		size += proto.Size(c)
	}
	if size > maxSettingsBytes {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "settings of %d bytes, the limit is %d", size, maxSettingsBytes)
	}
	for _, c := range r.GetChanges() {
		key := append(bytes.Clone(schema.KeySettings), c.GetName()...)
		if c.GetRecord() == nil {
			o.t.dirty.set(key, nil)
			continue
		}
		o.t.dirty.set(key, proto.CloneOf(c.GetRecord()))
	}
	return &dfsv1.Result{}, nil
}

// format creates the cluster's id, root directory and counters.
func (o op) format(r *dfsv1.FormatCommand) (*dfsv1.Result, error) {
	known, err := o.t.Cluster()
	if err != nil {
		return nil, err
	}
	if known != 0 {
		return nil, dfserr.Errorf(dfserr.ErrExist, "format: cluster %s", known)
	}
	if r.GetClusterId() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "format: cluster id 0")
	}
	o.t.dirty.set(schema.KeyCluster, &dfsv1.ClusterRecord{ClusterId: r.GetClusterId(), FormattedAtNs: o.env.Now})
	if err := namespace.Format(o.t, o.env, r.GetUid(), r.GetGid()); err != nil {
		return nil, err
	}
	o.t.SetChunkTotals(chunks.Totals{NextChunk: 1})
	root, err := namespace.Get(o.t, dfs.RootInode)
	return named(dfs.RootInode, root, err)
}
