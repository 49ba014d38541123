package async

// Slots bounds the goroutines of a recursive walk; its capacity is their number. Run never waits
// for a slot, so a goroutine that holds one can start more work without a deadlock. A nil Slots
// makes the walk sequential.
type Slots chan struct{}

// Run passes do to start, which must run it in a new goroutine, and returns nil. If no slot is
// free, Run calls do itself and returns its error.
func (s Slots) Run(start func(func() error), do func() error) error {
	select {
	case s <- struct{}{}:
		start(func() error {
			defer func() { <-s }()
			return do()
		})
		return nil
	default:
		return do()
	}
}
