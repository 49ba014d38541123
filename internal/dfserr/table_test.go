package dfserr

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"testing"
)

func TestReasonThereAndBack(t *testing.T) {
	for _, r := range table {
		err := FromReason(Reason(Errorf(r.sentinel, "doing %s", "this")), "the text")
		if !errors.Is(err, r.sentinel) || err.Error() != "the text" {
			t.Errorf("%s came back as %v", r.reason, err)
		}
		for _, o := range table {
			if o.reason == r.reason && o.sentinel != r.sentinel {
				t.Errorf("reason %s is used twice", r.reason)
			}
		}
	}
	if Reason(nil) != "" || FromReason("", "x") != nil {
		t.Error("nil is not nil")
	}
	if err := FromReason(Reason(errors.New("odd")), "x"); err == nil || Sentinel(err) != nil {
		t.Error(err)
	}
}

func TestWords(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{nil, ""},
		{errors.New("odd"), ""},
		{ErrNoSpace, ""},
		{Errorf(ErrNoSpace, "disk %d is full", 1), "disk 1 is full"},
		{FromStatus(ToStatus(Errorf(Errorf(ErrNoSpace, "disk 1"), "master"))), "master: disk 1"},
	} {
		if got := Words(c.err); got != c.want {
			t.Errorf("the words of %v are %q, want %q", c.err, got, c.want)
		}
	}
}

// TestErrnoOfEachRow checks that every form of each row's error matches its errno and no other.
func TestErrnoOfEachRow(t *testing.T) {
	for _, r := range table {
		worded := Errorf(r.sentinel, "doing this")
		for form, err := range map[string]error{
			"worded":           worded,
			"from a status":    FromStatus(ToStatus(worded)),
			"from a reason":    FromReason(r.reason, "doing this"),
			"on a path":        &fs.PathError{Op: "do", Path: "/x", Err: ForOS(worded)},
			"bare on a path":   &fs.PathError{Op: "do", Path: "/x", Err: ForOS(r.sentinel)},
			"wrapped, on path": &fs.PathError{Op: "do", Path: "/x", Err: ForOS(fmt.Errorf("more: %w", r.sentinel))},
		} {
			if !errors.Is(err, r.errno) || errors.Is(err, syscall.EXDEV) || errors.Is(err, syscall.EIO) != (r.errno == syscall.EIO) {
				t.Errorf("%s, %s: %v does not match %v alone", r.reason, form, err, r.errno)
			}
			if Errno(err) != r.errno {
				t.Errorf("%s, %s: errno %v, want %v", r.reason, form, Errno(err), r.errno)
			}
			if !isOSErrno(r.errno) && !errors.Is(err, r.sentinel) {
				t.Errorf("%s, %s: %v has lost its sentinel", r.reason, form, err)
			}
			for _, twin := range []error{fs.ErrNotExist, fs.ErrExist, fs.ErrPermission, fs.ErrInvalid, fs.ErrClosed} {
				if errors.Is(err, twin) != errors.Is(r.sentinel, twin) {
					t.Errorf("%s, %s: whether it is %q has changed", r.reason, form, twin)
				}
			}
		}
	}
}

// TestForOS has package os recognise failures on paths as it does those of local files.
func TestForOS(t *testing.T) {
	for sentinel, is := range map[error]func(error) bool{
		ErrNotExist: os.IsNotExist, ErrExist: os.IsExist, ErrPermission: os.IsPermission, ErrNotPermitted: os.IsPermission, context.DeadlineExceeded: os.IsTimeout,
	} {
		if err := (&fs.PathError{Op: "do", Path: "/x", Err: ForOS(Errorf(sentinel, "doing this"))}); !is(err) {
			t.Errorf("package os does not recognise %v", err)
		}
	}
	odd := errors.New("odd")
	if ForOS(nil) != nil || ForOS(odd) != odd { //nolint:errorlint // tests identity, not wrapping
		t.Error("what the table does not know is changed")
	}
}
