package webhdfs

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/hadoop"
)

// isOffered reports whether an attribute is in one of the two namespaces that HDFS exposes to
// users. The other namespaces belong to the kernel.
func isOffered(name string) bool {
	return strings.HasPrefix(name, "user.") || strings.HasPrefix(name, "trusted.")
}

// xattrName returns the name of an attribute, whose prefix may be given in any case.
func (q *request) xattrName(given string) string {
	prefix, rest, _ := strings.Cut(given, ".")
	name := strings.ToLower(prefix) + "." + decodeName(rest)
	q.refuse(checkEscapes(rest))
	if !isOffered(name) || rest == "" {
		q.refuse(invalid("xattr.name", "%q is not user.NAME or trusted.NAME", given))
	}
	return name
}

func (q *request) xattrNames(ctx context.Context) ([]string, error) {
	names, err := q.FS.Listxattr(ctx, q.path)
	return slices.DeleteFunc(names, func(name string) bool { return !isOffered(name) || frontend.IsHold(name) }), q.notFoundError(err)
}

func (q *request) listXattrs(ctx context.Context) error {
	names, err := q.xattrNames(ctx)
	if err != nil {
		return err
	}
	for i := range names {
		names[i] = encodeName(names[i])
	}
	list, _ := json.Marshal(names)
	return q.reply(object{"XAttrNames": string(list)}) // JSON inside a string, as in HDFS
}

func (q *request) getXattrs(ctx context.Context) (err error) {
	q.required("encoding")
	encoding := strings.Join(q.words("encoding", "TEXT", "HEX", "BASE64"), "")
	var names []string
	for _, given := range q.params["xattr.name"] {
		if name := q.xattrName(given); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if q.paramErr != nil {
		return q.paramErr
	}
	all := names == nil
	if all {
		if names, err = q.xattrNames(ctx); err != nil {
			return err
		}
	}
	list := []object{}
	for _, name := range names {
		switch value, err := q.FS.Getxattr(ctx, q.path, name); {
		case err == nil:
			list = append(list, object{"name": encodeName(name), "value": hadoop.EncodeXattr(value, encoding)})
		case !errors.Is(err, client.ErrNoAttr):
			return q.notFoundError(err)
		case !all:
			return refused.errorf("At least one of the attributes provided was not found.")
		}
	}
	return q.reply(object{"XAttrs": list})
}

func (q *request) setXattr(ctx context.Context) error {
	name, flags := q.xattrName(q.required("xattr.name")), q.words("flag", "CREATE", "REPLACE")
	value, err := hadoop.DecodeXattr(q.params.Get("xattr.value"))
	if err != nil {
		q.refuse(invalid("xattr.value", "%v", err))
	}
	if q.paramErr != nil {
		return q.paramErr
	}
	mode := client.XattrSet
	switch creates, replaces := slices.Contains(flags, "CREATE"), slices.Contains(flags, "REPLACE"); {
	case creates && !replaces:
		mode = client.XattrCreate
	case replaces && !creates:
		mode = client.XattrReplace
	}
	_, short, _ := strings.Cut(name, ".")
	switch err = q.FS.Setxattr(ctx, q.path, name, value, mode); {
	case errors.Is(err, client.ErrExist):
		return refused.errorf("XAttr: %s already exists. The REPLACE flag must be specified.", short)
	case errors.Is(err, client.ErrNoAttr):
		return refused.errorf("XAttr: %s does not exist. The CREATE flag must be specified.", short)
	}
	return q.done(q.notFoundError(err))
}

func (q *request) removeXattr(ctx context.Context) error {
	name := q.xattrName(q.required("xattr.name"))
	if q.paramErr != nil {
		return q.paramErr
	}
	err := q.FS.Removexattr(ctx, q.path, name)
	if errors.Is(err, client.ErrNoAttr) {
		return refused.errorf("No matching attributes found for remove operation")
	}
	return q.done(q.notFoundError(err))
}
