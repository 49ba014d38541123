// Package planted switches on deliberate bugs, to check that the tests detect them. Only a build
// with the tag "planted" has a bug, and only the one that DFS_PLANTED names. The table in the file
// try lists each bug, the test that must fail for it, and how ('make planted').
package planted
