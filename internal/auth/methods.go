package auth

import (
	"sync"

	"dfs/internal/method"
)

// Pseudo-roles for the table of methods. Newcomers matches every encrypted connection, with or
// without a certificate. Anybody also matches unencrypted ones. Provisioners matches the clients
// that have Identity.Provisioner.
const (
	Provisioners Role = method.Provisioners
	Newcomers    Role = method.Newcomers
	Anybody      Role = method.Anybody
)

// methods maps each method to the roles that may call it, according to package method.
var methods = sync.OnceValue(func() map[string][]Role {
	table := map[string][]Role{}
	for name, roles := range method.Roles() {
		for _, role := range roles {
			table[name] = append(table[name], Role(role))
		}
	}
	return table
})
