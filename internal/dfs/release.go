package dfs

import (
	"fmt"
	"runtime/debug"
)

// Release is the number of the next release, which this code is going to be.
const Release = "0.9.0"

// GatewayClient is the name under which a gateway opens its session.
const GatewayClient = "dfs gateway"

// ClientVersion returns the version that a client tells the leader: Release, and the commit if the
// program was built in a checkout of dfs.
func ClientVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Path == "dfs" {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return fmt.Sprintf("%s+%.8s", Release, s.Value)
			}
		}
	}
	return Release
}

// IsBefore reports whether the version that a program reports is older than release major.minor.
// The oldest releases report none.
func IsBefore(version string, major, minor int) bool {
	var hasMajor, hasMinor int
	_, _ = fmt.Sscanf(version, "%d.%d", &hasMajor, &hasMinor) // After an error, the numbers stay 0.
	return hasMajor < major || hasMajor == major && hasMinor < minor
}
