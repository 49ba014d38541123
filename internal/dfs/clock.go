package dfs

import "time"

// ClocksApart is how far clocks may be apart that are kept right. Nothing waits for what is dated
// further ahead than that.
const ClocksApart = time.Minute
