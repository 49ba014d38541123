package frontend

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"time"

	"dfs/client"
)

// Validators identify a state of a file's content (RFC 9110 §8.8).
type Validators struct {
	ETag     string // including the quotes
	Modified time.Time
	// Weak means that a program may have the file open for writing. Its bytes then change before
	// its attributes do, so the validators match nothing that a client has stored.
	Weak bool
}

// ValidatorsOf derives validators from attributes. The ETag contains the inode's version, which a
// user cannot set back as they can the modification time. A chmod therefore changes the ETag too.
func ValidatorsOf(a *client.Attr) Validators {
	return Validators{ETag: fmt.Sprintf(`"%x-%x-%x"`, uint64(a.Inode), uint64(a.Version), a.Size), Modified: a.Mtime}
}

// matches reports whether any of the entity tags identifies this state.
func (v *Validators) matches(tags ...string) bool {
	return v != nil && (slices.Contains(tags, "*") || !v.Weak && slices.Contains(tags, v.ETag))
}

// modifiedSince compares whole seconds, as HTTP dates have no fraction.
func (v *Validators) modifiedSince(t time.Time) bool {
	return v == nil || v.Weak || v.Modified.Unix() > t.Unix()
}

// Conditions are the preconditions of a request (RFC 9110 §13.1). The zero value has none.
type Conditions struct {
	match, noneMatch               []string // quoted entity tags, or "*"
	unmodifiedSince, modifiedSince *time.Time
}

// Any reports whether the request is conditional.
func (c Conditions) Any() bool {
	return c.match != nil || c.noneMatch != nil || c.unmodifiedSince != nil || c.modifiedSince != nil
}

func (c *Conditions) parse(name, value string) (err error) {
	switch name {
	case "If-Match":
		c.match, err = parseTags(value)
	case "If-None-Match":
		c.noneMatch, err = parseTags(value)
		for i, tag := range c.noneMatch { // This header uses the weak comparison.
			c.noneMatch[i] = strings.TrimPrefix(tag, "W/")
		}
	case "If-Unmodified-Since":
		c.unmodifiedSince, err = parseDate(value)
	case "If-Modified-Since":
		c.modifiedSince, err = parseDate(value)
	}
	return err
}

func parseDate(value string) (*time.Time, error) {
	t, err := http.ParseTime(value)
	if err != nil {
		return nil, errors.New("must be a date such as Sun, 06 Nov 1994 08:49:37 GMT")
	}
	return &t, nil
}

// parseTags reads a list of entity tags. It accepts a tag without its quotes, as S3 does.
func parseTags(list string) (tags []string, _ error) {
	malformed := errors.New(`must be * or a list of entity tags such as "1-2-3"`)
	for {
		if list = strings.TrimLeft(list, " \t,"); list == "" && tags == nil {
			return nil, malformed
		} else if list == "" {
			return tags, nil
		}
		var tag string
		if rest, quoted := strings.CutPrefix(strings.TrimPrefix(list, "W/"), `"`); quoted {
			_, after, closed := strings.Cut(rest, `"`)
			if !closed {
				return nil, malformed
			}
			tag, list = list[:len(list)-len(after)], after
		} else {
			tag, list, _ = strings.Cut(list, ",")
			if tag = strings.TrimSpace(tag); strings.ContainsAny(tag, `" `) {
				return nil, malformed
			} else if tag != "*" {
				tag = `"` + tag + `"`
			}
		}
		tags = append(tags, tag)
	}
}

// evaluate follows RFC 9110 §13.2.2; v is nil if the file does not exist. current says that the
// client already has this state, which means 304 for a read and 412 for a change.
func (c Conditions) evaluate(v *Validators) (current bool, _ error) {
	switch {
	case c.match != nil && !v.matches(c.match...):
		return false, fmt.Errorf("%w: If-Match does not match the file", ErrPrecondition)
	case c.match == nil && c.unmodifiedSince != nil && v.modifiedSince(*c.unmodifiedSince):
		return false, fmt.Errorf("%w: the file was modified after the date in If-Unmodified-Since", ErrPrecondition)
	case c.noneMatch != nil:
		return v.matches(c.noneMatch...), nil
	}
	return c.modifiedSince != nil && !v.modifiedSince(*c.modifiedSince), nil
}

// allowChange evaluates the conditions for a change to old, which is nil if the path does not
// exist.
func (c Conditions) allowChange(old *client.FileInfo) error {
	var v *Validators
	if old != nil {
		v = new(ValidatorsOf(&old.Attr))
		// The client has the validators of the link's target, but the change would replace the
		// link.
		isTag := func(tag string) bool { return tag != "*" }
		if old.Type() == fs.ModeSymlink && (c.unmodifiedSince != nil || slices.ContainsFunc(slices.Concat(c.match, c.noneMatch), isTag)) {
			return fmt.Errorf("%w: the path is a symbolic link; send the request to its target", ErrUndecidable)
		}
	}
	current, err := c.evaluate(v)
	if current {
		return fmt.Errorf("%w: the file exists, and matches If-None-Match", ErrPrecondition)
	}
	return err
}

// commitAttempts bounds how often a change starts over because the file has changed in a way that
// its conditions still allow.
const commitAttempts = 16

// Commit makes a change only if the conditions hold for path at the moment of the change. It
// evaluates them on the file's attributes, and the master commits the batch only if that file is
// still unchanged, so the change is atomic across gateways and mounts. fill adds the changes to the
// batch, and may be called again; old is nil if the path does not exist. A final symbolic link is
// not followed. The errors are ErrPrecondition, ErrUndecidable, ErrOverloaded, and those of
// Client.Commit.
func (c Conditions) Commit(ctx context.Context, cluster *client.Client, path string, fill func(b *client.Batch, old *client.FileInfo) error) error {
	for range commitAttempts {
		old, err := cluster.Peek(ctx, path, true)
		if err != nil && !errors.Is(err, client.ErrNotExist) && !errors.Is(err, client.ErrNotDir) {
			return err
		}
		if err := c.allowChange(old); err != nil {
			return err
		}
		var b client.Batch
		if err := fill(&b, old); err != nil {
			return err
		}
		if err := commitIfUnchanged(ctx, cluster, &b, path, old); !errors.Is(err, client.ErrConflict) {
			return err
		}
	}
	return fmt.Errorf("%w: other requests keep changing the file", ErrOverloaded)
}

// Check evaluates the conditions for a change in place. The caller holds the file's lock until the
// change is complete, and has read info under that lock.
func (c Conditions) Check(ctx context.Context, cluster *client.Client, path string, info *client.FileInfo) error {
	if !c.Any() {
		return nil
	}
	if err := c.allowChange(info); err != nil {
		return err
	}
	err := commitIfUnchanged(ctx, cluster, &client.Batch{}, path, info)
	if errors.Is(err, client.ErrConflict) {
		return fmt.Errorf("%w: the file has just changed", ErrPrecondition)
	}
	return err
}

func commitIfUnchanged(ctx context.Context, cluster *client.Client, b *client.Batch, path string, old *client.FileInfo) error {
	if old == nil {
		b.If(client.Absent(path))
		return cluster.Commit(ctx, b)
	}
	b.If(client.Unchanged(path, old))
	err := cluster.Commit(ctx, b)
	if errors.Is(err, client.ErrInvalid) && old.Mode().IsRegular() {
		return fmt.Errorf("%w: the file is being written; try again when its writer has closed it", ErrUndecidable)
	}
	return err
}
