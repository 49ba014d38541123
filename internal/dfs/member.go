package dfs

// MemberName returns a member's display name. A token for chunkservers has no name.
func MemberName(role, name string) string {
	if name == "" {
		return role
	}
	return role + "/" + name
}
