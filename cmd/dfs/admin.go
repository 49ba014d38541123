package main

// hadoopDate is how Java prints a Date.
const hadoopDate = "Mon Jan 02 15:04:05 MST 2006"

// noOperands refuses operands of a verb that takes none.
func noOperands(args []string) error {
	if len(args) > 0 {
		return usagef("Too many arguments: expected 0 but got %d", len(args))
	}
	return nil
}
