package rpc

// findsMasters begins the user agent of every program. If a caller lacks it, the first master of
// release 0.8.0 concludes that the caller knows no other master, and takes the leadership back.
const findsMasters = "dfs-finds-masters"
