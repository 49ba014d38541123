// Package planted has bugs, to find out whether the tests find them. Only a build with the tag
// "planted" has any, and only the one that DFS_PLANTED names. The table in file try has each with
// the test that must fail for it, and how ('make planted').
package planted
