// Package config has the settings of the master, the chunkserver and the gateway, and reads them.
// Layered applies defaults < TOML < DFS_* < flags, and records the origin of each value.
//
// The struct tags of the settings are the only declaration of a key: flags, variables, checks and
// the manual page derive from them. The package has no locks and no goroutines.
//
// The package is implementation of the dfs command, and has no stable API.
package config
