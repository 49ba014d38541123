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
