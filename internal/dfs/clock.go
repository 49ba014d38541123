package dfs

import "time"

// MaxClockSkew is the largest skew expected between synchronized clocks. No code waits for a
// timestamp that is further in the future than this.
const MaxClockSkew = time.Minute
