package rpc

import "slices"

// Addresses concatenates the lists and removes duplicates, keeping the order.
func Addresses(lists ...[]string) (all []string) {
	for _, addr := range slices.Concat(lists...) {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return all
}
