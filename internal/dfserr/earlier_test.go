package dfserr

import (
	"errors"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
)

// Clients of earlier releases read only the reason, and would show an unknown one as EIO.
func TestQuotaTravelsAsNoSpace(t *testing.T) {
	for _, sentinel := range []error{ErrQuota, ErrNameQuota, ErrSpaceQuota} {
		sent := ToStatus(Errorf(sentinel, "/team"))
		if info := status.Convert(sent).Details()[0].(*errdetails.ErrorInfo); info.GetReason() != "NO_SPACE" {
			t.Errorf("%v has the reason %s", sentinel, info.GetReason())
		}
		if err := FromStatus(sent); !errors.Is(err, sentinel) {
			t.Errorf("%v came back as %v", sentinel, err)
		}
	}
}

func TestUnknownLengthTravelsAsBusy(t *testing.T) {
	for _, c := range []struct {
		err     error
		unknown bool
	}{
		{Errorf(ErrLengthUnknown, "inode 7"), true},
		{Errorf(BusyAfter(ErrRefused), "a primary is down"), true},
		{Errorf(BusyAfter(ErrLengthUnknown), "a second step"), true},
		{Errorf(BusyAfter(ErrBusy), "a primary waits"), false},
		{Errorf(ErrBusy, "the primary waits for its disk"), false},
	} {
		sent := ToStatus(c.err)
		info, got := status.Convert(sent).Details()[0].(*errdetails.ErrorInfo), FromStatus(sent)
		if info.GetReason() != "BUSY" || !errors.Is(got, ErrBusy) || errors.Is(got, ErrLengthUnknown) != c.unknown {
			t.Errorf("%v has the reason %s, and came back as %#v", c.err, info.GetReason(), got)
		}
	}
}
