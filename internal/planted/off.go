//go:build !planted

package planted

// Bug reports whether the named bug is enabled.
func Bug(string) bool { return false }
