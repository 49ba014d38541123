package webhdfs

import (
	"context"
	"errors"
	"strings"

	"dfs/internal/onclient/concat"
)

// concat appends the files in the parameter sources to the request's file, and removes them.
func (q *request) concat(quick context.Context) error {
	var sources []string
	for given := range strings.SplitSeq(q.required("sources"), ",") {
		if !strings.HasPrefix(given, "/") {
			q.refuse(invalid("sources", "%q is not an absolute path", given))
			break
		}
		path, err := clusterPath(given)
		q.refuse(err)
		sources = append(sources, path)
	}
	if q.paramErr != nil {
		return q.paramErr
	}
	// distcp takes FileNotFoundException to mean that it has skipped the file. A missing source
	// must not give that, because it may come from a CONCAT that has failed partway.
	if _, err := q.FS.Peek(quick, q.path, true); err != nil {
		return q.notFoundError(err)
	}
	return q.done(q.longChange("use dfs concat", func(ctx context.Context) error { return q.join(ctx, sources) }))
}

// join runs a CONCAT, and translates its errors.
func (q *request) join(ctx context.Context, sources []string) error {
	err := concat.Files(ctx, q.FS, q.User.UID, q.path, sources)
	if bad, ok := errors.AsType[concat.BadOperand](err); ok {
		return illegalArgument.errorf("concat: %v", bad)
	}
	if unfinished, ok := errors.AsType[concat.Unfinished](err); ok {
		return refused.errorf("concat: %v", unfinished) // clients retry on 5xx, and would hide this message
	}
	return withCause(ctx, err)
}
