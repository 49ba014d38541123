// Package platform has the system calls of the SDK that only Linux offers, and their stand-ins for
// macOS and Windows. The build tag "portable" selects the stand-ins on Linux too, for tests.
package platform
