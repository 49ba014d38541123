// Package admin reports on the cluster and carries out administrators' orders: fsck, draining,
// rebalancing, reverts, backups and settings. Package replicas does the work on chunkservers. It is
// implementation.
//
// Service.settingsMu is the only lock. The term joins the goroutines of Run and of SendBackup.
package admin
