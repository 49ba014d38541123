package main

import (
	"time"
)

// hadoopDate is how Java prints a Date.
const hadoopDate = "Mon Jan 02 15:04:05 MST 2006"

// noOperands refuses operands of a verb that takes none.
func noOperands(args []string) error {
	if len(args) > 0 {
		return usagef("Too many arguments: expected 0 but got %d", len(args))
	}
	return nil
}

// oldBackup is from when on a backup is called old: twice as long as lies between two, where the
// master makes them.
const (
	oldBackup      = 26 * time.Hour
	oldOwnBackup   = 2 * time.Hour
	backupIsNeeded = "the names of all files are on one disk: set backup_dir for the master, or run 'dfs admin backup' now and then"
)
