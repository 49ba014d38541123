package dfserr

import (
	"errors"
	"syscall"
)

// IsShortage reports whether err says that the process or the system is short of descriptors or
// memory. The same call may succeed later.
func IsShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}
