// Package repocheck tests the repository itself: which packages may import which, what must be
// documented, and which calls are banned where. It contains only tests. Each rule's message gives
// its reason. If a rule is wrong, change it here instead of working around it.
//
// The rules check only syntax and parse every file once, so they take a second or two in total.
// TestRulesFire proves that each source rule can fail.
package repocheck
