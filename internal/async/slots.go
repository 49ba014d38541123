package async

import "context"

// Slots bounds concurrent work to its capacity.
type Slots chan struct{}

// Take waits for a slot, which the caller must Release.
func (s Slots) Take(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release frees a slot.
func (s Slots) Release() { <-s }

// Run passes do to start, which must run it in a new goroutine, and returns nil. If no slot is
// free, Run calls do itself and returns its error, so a recursive walk cannot deadlock. A nil
// Slots makes the walk sequential.
func (s Slots) Run(start func(func() error), do func() error) error {
	select {
	case s <- struct{}{}:
		start(func() error {
			defer s.Release()
			return do()
		})
		return nil
	default:
		return do()
	}
}
