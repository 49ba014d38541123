//go:build !race

package testcluster

// raceDetector says that the race detector is on.
const raceDetector = false
