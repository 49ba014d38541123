// Package chans has the two channel operations that the master's services share. It has no state.
// It is implementation and may change.
package chans
