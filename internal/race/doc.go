// Package race tells whether the program was built with the race detector, which makes it several
// times slower and makes sync.Pool drop items at random.
package race
