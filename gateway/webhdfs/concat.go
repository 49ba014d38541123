package webhdfs

import (
	"context"
	"errors"
	"strings"

	"dfs/internal/onclient/concat"
)

// concat appends the files in the parameter sources to the request's file, and removes them.
func (q *request) concat(context.Context) error {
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
	ctx, cancel := q.longContext(q.r.Context(), "use dfs concat")
	defer cancel()
	err := concat.Files(ctx, q.FS, q.path, sources)
	if bad, ok := errors.AsType[concat.BadOperand](err); ok {
		return illegalArgument.errorf("concat: %v", bad)
	}
	if unfinished, ok := errors.AsType[concat.Unfinished](err); ok {
		return refused.errorf("concat: %v", unfinished) // clients retry on 5xx, and would append the same bytes again
	}
	if err != nil {
		return withCause(ctx, err)
	}
	return q.done(nil)
}
