package frontend

import (
	"maps"
	"net/url"
	"slices"
	"strings"
)

// EscapeSemicolons returns a query that package url splits at "&" only. Without it, that package
// drops each parameter that contains a semicolon, which is legal in a file name.
func EscapeSemicolons(query string) string { return strings.ReplaceAll(query, ";", "%3B") }

// ParseQuery returns the parameters of a program's request by lower-case name, without empty
// values. Authentication and the front ends share it, so they cannot read a request differently.
func ParseQuery(query string) (url.Values, error) {
	given, err := url.ParseQuery(EscapeSemicolons(query))
	params := make(url.Values, len(given))
	for _, name := range slices.Sorted(maps.Keys(given)) {
		for _, value := range given[name] {
			if value != "" {
				params.Add(strings.ToLower(name), value)
			}
		}
	}
	return params, err
}
