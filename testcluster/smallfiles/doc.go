// Package smallfiles has only tests. They count in virtual time what trees of small files cost on a
// LAN: round trips, calls to the masters and commits. They also check the rules for fetching ahead
// and for reads without a follower. docs/design/caching.md and intents.md have those rules.
package smallfiles
