package dfs

import "time"

// ClocksApart is the largest skew expected between synchronized clocks. No code waits for a
// timestamp that is further in the future than this.
const ClocksApart = time.Minute
