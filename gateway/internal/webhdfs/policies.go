package webhdfs

import (
	"cmp"
	"context"
	"errors"

	"dfs/client"
	"dfs/internal/onclient/hdfspolicy"
)

// This file has the operations on HDFS's storage policies and erasure coding policies.

func storagePolicy(p hdfspolicy.Storage) object {
	none := []string{}
	return object{
		"id": p.ID, "name": p.Name, "storageTypes": []string{p.Type}, "creationFallbacks": none, "replicationFallbacks": none,
		"copyOnCreateFile": false,
	}
}

// ecPolicy describes a policy. Hadoop's client reads the top-level fields, and not the schema.
func ecPolicy(p hdfspolicy.EC) object {
	return object{
		"id": p.ID, "name": p.Name, "cellSize": hdfspolicy.CellBytes, "replicationPolicy": false, "systemPolicy": p.IsBuiltIn(),
		"codecName": p.Codec, "numDataUnits": p.Code.Data, "numParityUnits": p.Code.Parity,
		"schema": object{"codecName": p.Codec, "numDataUnits": p.Code.Data, "numParityUnits": p.Code.Parity, "extraOptions": object{}},
	}
}

func (q *request) allStoragePolicies(context.Context) error {
	var list []object
	for _, p := range hdfspolicy.StoragePolicies() {
		list = append(list, storagePolicy(p))
	}
	return q.reply(object{"BlockStoragePolicies": object{"BlockStoragePolicy": list}})
}

func (q *request) allECPolicies(context.Context) error {
	var list []object
	for _, p := range hdfspolicy.ECPolicies() {
		list = append(list, object{"policy": ecPolicy(p), "state": "ENABLED", "enabled": true, "disabled": false, "removed": false})
	}
	return q.reply(object{"ErasureCodingPolicies": object{"ErasureCodingPolicyInfo": list}})
}

func (q *request) ecCodecs(context.Context) error {
	codecs := object{}
	for _, p := range hdfspolicy.ECPolicies() {
		codecs[p.Codec] = hdfspolicy.Coder
	}
	return q.reply(object{"ErasureCodingCodecs": codecs})
}

// getStoragePolicy answers HOT for a path without a policy, as HDFS does.
func (q *request) getStoragePolicy(ctx context.Context) error {
	applied, err := q.FS.Admin().PolicyAt(ctx, q.path)
	if err != nil {
		return q.notFoundError(err)
	}
	class := client.DefaultClass
	if applied != nil {
		class = applied.Class
	}
	return q.reply(object{"BlockStoragePolicy": storagePolicy(hdfspolicy.OfClass(class))})
}

// getECPolicy answers null for a path whose files stay replicated, as HDFS does.
func (q *request) getECPolicy(ctx context.Context) error {
	switch p, err := hdfspolicy.ECAt(ctx, q.FS.Admin(), q.path); {
	case err != nil:
		return q.notFoundError(err)
	case p.Name == "":
		return q.reply(nil)
	default:
		return q.reply(ecPolicy(p))
	}
}

func (q *request) setStoragePolicy(ctx context.Context) error {
	class, err := hdfspolicy.ParseStorage(q.required("storagepolicy"))
	if err != nil {
		return cmp.Or(q.paramErr, invalid("storagepolicy", "%v", err))
	}
	return q.changePolicy(func() error {
		_, err := hdfspolicy.SetClass(ctx, q.FS.Admin(), q.path, class)
		return err
	})
}

// requestedCode returns the code of the request's erasure coding policy.
func (q *request) requestedCode() (client.Code, error) {
	code, err := hdfspolicy.ParseEC(cmp.Or(q.params.Get("ecpolicy"), hdfspolicy.DefaultEC))
	if err != nil {
		err = invalid("ecpolicy", "%v", err)
	}
	return code, err
}

func (q *request) setECPolicy(ctx context.Context) error {
	code, err := q.requestedCode()
	if err != nil {
		return err
	}
	return q.changePolicy(func() error {
		_, err := hdfspolicy.SetCode(ctx, q.FS.Admin(), q.path, code)
		return err
	})
}

func (q *request) unsetPolicy(unset func(context.Context, client.Admin, string) error) operation {
	return func(ctx context.Context) error {
		return q.changePolicy(func() error { return unset(ctx, q.FS.Admin(), q.path) })
	}
}

// enableECPolicy only checks the name, because every code is enabled.
func (q *request) enableECPolicy(context.Context) error {
	_, err := q.requestedCode()
	return q.done(err)
}

// satisfyStoragePolicy only checks the path, because the leader moves data by itself.
func (q *request) satisfyStoragePolicy(ctx context.Context) error {
	_, err := q.peek(ctx)
	return q.done(err)
}

// changePolicy runs change if the user may administer the cluster, and answers.
func (q *request) changePolicy(change func() error) error {
	if err := q.requireSuperuser(); err != nil {
		return err
	}
	err := change()
	if e, ok := errors.AsType[*client.RefusedError](err); ok {
		return refused.errorf("%s: %s", q.path, e.Reason)
	}
	switch {
	case errors.Is(err, client.ErrNoAccess):
		return accessDenied.errorf("This gateway cannot set policies, because it does not run with an administrator's login. Use 'dfs policy set'.")
	case errors.Is(err, client.ErrNotDir):
		return refused.errorf("%s is not a directory, and only directories have policies", q.path)
	}
	return q.done(q.notFoundError(err))
}

// requireSuperuser returns an error unless root makes the request, with an unrestricted key.
func (q *request) requireSuperuser() error {
	switch {
	case q.ReadOnly:
		return client.ErrReadOnly
	case q.User.UID != 0 || q.confined():
		return accessDenied.errorf("Access denied for user %s. Superuser privilege is required", q.userName())
	}
	return nil
}
