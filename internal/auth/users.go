package auth

import (
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Nobody is the user, and the group, that stands for whoever a member may not speak for.
const Nobody = 65534

// Users says on whose behalf a client may ask, and for what. Root among them may do everything, so
// that is everybody; the zero value is.
type Users struct {
	First, Last uint32 // the users with these ids, and those between them
	// Groups, unless nil, are those of the one user there is, First, the primary one first: whoever
	// asks counts as that user.
	Groups []uint32
	// Within are the groups that count of those that a request names. Nil: all but root's, as for
	// clients that joined before there was a choice (AnyGroup).
	Within   []Range
	ReadOnly bool // it may change nothing
	// Path is the directory that it may not leave, as dfs.CleanLimit returns it; "": none.
	Path    string
	Gateway bool // it may check keys
}

// Range is of ids, both inclusive.
type Range struct{ First, Last uint32 }

func (r Range) has(id uint32) bool { return r.First <= id && id <= r.Last }

// AllButRoot is what a client may do unless somebody has decided otherwise.
func AllButRoot() Users { return Users{First: 1, Last: math.MaxUint32} }

// AnyGroup reports whether a client that may ask for some users only may name all groups, and so
// gets at what belongs to the groups of others.
func (u Users) AnyGroup() bool {
	return !u.Everybody() && u.Groups == nil && u.Within == nil && (u.First != 1 || u.Last != math.MaxUint32)
}

// WithOwnGroups returns users whose groups are in the same range as they are, unless others have
// been named.
func (u Users) WithOwnGroups() Users {
	if u.AnyGroup() {
		u.Within = []Range{{u.First, u.Last}}
	}
	return u
}

// MaxGroups is in how many groups a user can be. The kernel allows 65,536; each change would take
// them all into the master's log.
const MaxGroups = 4096

// Everybody reports whether a client may ask on behalf of everybody.
func (u Users) Everybody() bool { return u.First == 0 }

// Limited reports whether a client needs permits: it may not do everything.
func (u Users) Limited() bool { return u.ReadOnly || u.Path != "" || !u.Everybody() }

// Has reports whether a client may ask on behalf of a user.
func (u Users) Has(uid uint32) bool { return u.First == 0 || u.First <= uid && uid <= u.Last }

// HasGroup reports whether a group counts that a request names.
func (u Users) HasGroup(gid uint32) bool {
	switch {
	case u.Everybody() || gid == Nobody:
		return true
	case u.Groups != nil:
		return slices.Contains(u.Groups, gid)
	case u.Within != nil:
		return slices.ContainsFunc(u.Within, func(r Range) bool { return r.has(gid) })
	}
	return gid != 0
}

// As returns as whom somebody counts. The result may share groups with u.
func (u Users) As(uid, gid uint32, groups []uint32) (asUID, asGID uint32, asGroups []uint32) {
	switch {
	case u.Everybody():
		return uid, gid, groups
	case u.Groups != nil:
		return u.First, u.Groups[0], u.Groups[1:]
	case !u.Has(uid):
		return Nobody, Nobody, nil
	}
	gid, groups = u.Among(gid, groups)
	return uid, gid, groups
}

// Among returns those of somebody's groups that count; Nobody for a primary one that does not. The
// result may share groups.
func (u Users) Among(gid uint32, groups []uint32) (uint32, []uint32) {
	if !u.HasGroup(gid) {
		gid = Nobody
	}
	others := func(g uint32) bool { return !u.HasGroup(g) }
	if slices.ContainsFunc(groups, others) {
		groups = slices.DeleteFunc(slices.Clone(groups), others)
	}
	return gid, groups
}

// What follows users in a text.
const (
	groupsOption   = "groups="
	readOnlyOption = "read-only"
	pathOption     = "path="
	gatewayOption  = "gateway"
)

// String returns what ParseUsers reads: "" for everybody, "1000-1999" for users in a range,
// "1000:1000,27" for one user with her groups. ";groups=1000-1999,100" says behind it which groups
// count, ";read-only" that the client may change nothing, ";path=/a%20b" below which directory it
// stays, escaped as in a URL, and ";gateway" that it may check keys.
func (u Users) String() string {
	text := ""
	switch {
	case u.Everybody():
	case u.Groups == nil:
		text = Range{u.First, u.Last}.String()
	default:
		groups := make([]string, len(u.Groups))
		for i, g := range u.Groups {
			groups[i] = strconv.FormatUint(uint64(g), 10)
		}
		text = strconv.FormatUint(uint64(u.First), 10) + ":" + strings.Join(groups, ",")
	}
	if u.Within != nil && u.Groups == nil && !u.Everybody() {
		text += ";" + groupsOption + FormatRanges(u.Within)
	}
	if u.ReadOnly {
		text += ";" + readOnlyOption
	}
	if u.Path != "" {
		text += ";" + pathOption + strings.ReplaceAll(url.PathEscape(u.Path), "%2F", "/")
	}
	if u.Gateway {
		text += ";" + gatewayOption
	}
	return text
}

// String returns a range as people write it: "1000-1999".
func (r Range) String() string {
	return strconv.FormatUint(uint64(r.First), 10) + "-" + strconv.FormatUint(uint64(r.Last), 10)
}

// Plain returns users as dfs knew them that knew none of the options, for chunkservers and
// programs of that time. They go by whether it is everybody: a client that may only read, or stays
// below a directory, never is, so that it has to show permits.
func (u Users) Plain() Users {
	const maxGroups = 64
	if u.Limited() && u.Everybody() {
		u = AllButRoot()
	}
	if len(u.Groups) > maxGroups {
		u.Groups = u.Groups[:1]
	}
	return Users{First: u.First, Last: u.Last, Groups: u.Groups}
}

// ParseUsers reads what String returns. Errors wrap ErrInvalid.
func ParseUsers(text string) (Users, error) {
	ids, options, _ := strings.Cut(text, ";")
	u, err := parseIDs(ids)
	if err != nil || options == "" {
		return u, err
	}
	for option := range strings.SplitSeq(options, ";") {
		list, groups := strings.CutPrefix(option, groupsOption)
		path, below := strings.CutPrefix(option, pathOption)
		switch {
		case groups:
			if u.Within, err = ParseRanges(list); err != nil {
				return Users{}, err
			}
		case option == readOnlyOption:
			u.ReadOnly = true
		case below:
			if u.Path, err = parsePath(path); err != nil {
				return Users{}, err
			}
		case option == gatewayOption:
			u.Gateway = true
		default:
			return Users{}, dfserr.Errorf(dfserr.ErrInvalid, "users %.100q: %.50q is not known", text, option)
		}
	}
	return u, nil
}

// parsePath reads the directory that a client may not leave.
func parsePath(escaped string) (string, error) {
	path, err := url.PathUnescape(escaped)
	if err != nil || path == "" {
		return "", dfserr.Errorf(dfserr.ErrInvalid, "directory %.100q: want a path, escaped as in a URL", escaped)
	}
	return dfs.CleanLimit(path)
}

// parseIDs reads the part of users that says who they are.
func parseIDs(text string) (Users, error) {
	if text == "" {
		return Users{}, nil
	}
	bad := dfserr.Errorf(dfserr.ErrInvalid, "users %.100q: want FIRST-LAST or USER:GROUP,GROUP… in numbers", text)
	if strings.Contains(text, "-") {
		r, ok := parseRange(text)
		switch {
		case !ok:
			return Users{}, bad
		case r.First == 0:
			return Users{}, nil
		}
		return Users{First: r.First, Last: r.Last}, nil
	}
	user, groups, _ := strings.Cut(text, ":")
	if n := strings.Count(groups, ",") + 1; n > MaxGroups {
		return Users{}, dfserr.Errorf(dfserr.ErrInvalid, "user %.20s is in %d groups, and dfs takes at most %d", user, n, MaxGroups)
	}
	uid, ok := parseID(user)
	if !ok {
		return Users{}, bad
	}
	if uid == 0 {
		return Users{}, nil
	}
	u := Users{First: uid, Last: uid}
	for s := range strings.SplitSeq(groups, ",") {
		g, ok := parseID(s)
		if !ok {
			return Users{}, bad
		}
		u.Groups = append(u.Groups, g)
	}
	return u, nil
}

func parseID(s string) (uint32, bool) {
	n, err := strconv.ParseUint(s, 10, 32)
	return uint32(n), err == nil
}

func parseRange(s string) (Range, bool) {
	first, last, _ := strings.Cut(s, "-")
	from, ok1 := parseID(first)
	to, ok2 := parseID(last)
	return Range{from, to}, ok1 && ok2 && from <= to
}

// maxRanges bounds how many ranges of groups a client can have.
const maxRanges = 64

// ParseRanges reads groups as people write them: "1000-1999,100", without root's. Errors wrap
// ErrInvalid.
func ParseRanges(text string) (ranges []Range, err error) {
	for s := range strings.SplitSeq(text, ",") {
		if s = strings.TrimSpace(s); !strings.Contains(s, "-") {
			s += "-" + s
		}
		r, ok := parseRange(s)
		if !ok || r.First == 0 || len(ranges) == maxRanges {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "groups %.100q: want up to %d ids or ranges of them, as in 1000-1999,100, without 0", text, maxRanges)
		}
		ranges = append(ranges, r)
	}
	return ranges, nil
}

// FormatRanges returns what ParseRanges reads.
func FormatRanges(ranges []Range) string {
	list := make([]string, len(ranges))
	for i, r := range ranges {
		if list[i] = r.String(); r.First == r.Last {
			list[i] = strconv.FormatUint(uint64(r.First), 10)
		}
	}
	return strings.Join(list, ",")
}
